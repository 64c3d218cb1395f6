package redis

import (
	"context"
	"errors"
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
)

func message(i int) Message { return Message{Channel: "c", Payload: []byte(fmt.Sprint(i))} }

// received takes n messages from b and returns each as text: its payload or, for a notice of missed
// messages, a description of that notice.
func received(t *testing.T, b *inbox, n int) (out []string) {
	for range n {
		m, err := b.receive(context.Background())
		require.NoError(t, err)
		out = append(out, describeMessage(m))
	}
	return out
}

func describeMessage(m Message) string {
	if m.Missed == nil {
		return string(m.Payload)
	}
	s := fmt.Sprintf("dropped %d", m.Missed.Dropped)
	if !m.Missed.From.IsZero() {
		s += fmt.Sprintf(" gap %v", m.Missed.To.Sub(m.Missed.From))
	}
	return s
}

func TestFullInboxReportsDropsInOrder(t *testing.T) {
	b := newInbox(3, false)
	for i := range 8 {
		b.put(message(i))
	}
	require.Equal(t, []string{"0"}, received(t, b, 1))
	b.put(message(8))
	b.put(message(9))
	require.Equal(t, []string{"1", "2", "dropped 5", "8", "dropped 1"}, received(t, b, 5))
	b.put(message(10))
	require.Equal(t, []string{"10"}, received(t, b, 1))
}

func TestInboxMergesAdjacentGapsAndDrops(t *testing.T) {
	at := func(s int) time.Time { return time.Unix(int64(s), 0) }
	b := newInbox(1, false)
	b.miss(Missed{From: at(1), To: at(3), Cause: errors.New("a")})
	b.put(message(0))
	b.put(message(1))
	b.miss(Missed{From: at(10), To: at(12), Cause: errors.New("b")})
	b.miss(Missed{From: at(14), To: at(15), Cause: errors.New("c")})
	require.Equal(t, []string{"dropped 0 gap 2s", "0", "dropped 1 gap 5s"}, received(t, b, 3))
}

func TestBlockingInboxWaitsWhileFull(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := newInbox(3, true)
		done := make(chan struct{})
		go func() {
			for i := range 500 {
				b.put(message(i))
			}
			close(done)
		}()
		synctest.Wait()
		require.Len(t, b.mu.queue, 3)
		for i := range 500 {
			require.Equal(t, []string{fmt.Sprint(i)}, received(t, b, 1))
		}
		<-done
		for range 3 {
			b.put(message(0))
		}
		blocked := make(chan struct{})
		go func() { b.put(message(1)); close(blocked) }()
		synctest.Wait()
		b.end(errors.New("over"))
		<-blocked
	})
}

func TestClosedInboxDrainsThenReturnsItsError(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := newInbox(10, false)
		over := errors.New("over")
		errs := make(chan error, 3)
		for range 3 {
			go func() {
				for {
					if _, err := b.receive(context.Background()); err != nil {
						errs <- err
						return
					}
				}
			}()
		}
		b.put(message(0))
		b.put(message(1))
		synctest.Wait()
		b.end(over)
		b.end(errors.New("later"))
		for range 3 {
			require.Equal(t, over, <-errs)
		}
		b.put(message(2))
		require.Empty(t, b.mu.queue)

		b = newInbox(10, false)
		b.put(message(0))
		b.miss(Missed{Dropped: 1})
		b.end(over)
		require.Equal(t, []string{"0", "dropped 1"}, received(t, b, 2))
		_, err := b.receive(context.Background())
		require.Equal(t, over, err)
		ctx, cancel := context.WithCancel(context.Background())
		cancel()
		_, err = newInbox(1, false).receive(ctx)
		require.ErrorIs(t, err, context.Canceled)
	})
}

func TestInboxKeepsOrderAndReleasesMemory(t *testing.T) {
	b := newInbox(1000, false)
	next := 0
	for i := range sized(5000, 20000) {
		b.put(message(i))
		if i > 300 {
			require.Equal(t, []string{fmt.Sprint(next)}, received(t, b, 1))
			next++
		}
	}
	require.Less(t, cap(b.mu.queue), 2000)
	require.Zero(t, b.mu.queue[:cap(b.mu.queue)][cap(b.mu.queue)-1].Payload)
}

func TestFullInboxWaitsOnlyBriefly(t *testing.T) {
	const burst = 5000
	for name, tt := range map[string]struct {
		perMessage, longest time.Duration
		drops               bool
	}{
		"fast":  {10 * time.Microsecond, 50 * time.Millisecond, false},
		"slow":  {time.Millisecond, 250 * time.Millisecond, true},
		"stuck": {time.Hour, 100 * time.Millisecond, true},
	} {
		synctest.Test(t, func(t *testing.T) {
			b := newInbox(10, false)
			for range 2 { // a receiver that has caught up is waited for again
				var waited time.Duration
				go func() {
					began := time.Now()
					for i := range burst {
						b.put(message(i))
					}
					waited = time.Since(began)
				}()
				got, dropped := 0, 0
				for got+dropped < burst {
					m, err := b.receive(bg)
					require.NoError(t, err)
					time.Sleep(tt.perMessage)
					if m.Missed != nil {
						dropped += m.Missed.Dropped
					} else {
						got++
					}
				}
				synctest.Wait()
				require.Equal(t, tt.drops, dropped > 0, name)
				require.InDelta(t, tt.longest, waited, float64(time.Millisecond), name)
				time.Sleep(time.Second)
			}
		})
	}
}

// A receiver that empties the buffer between long pauses must not slow the connection to its pace.
func TestInboxLimitsItsShareOfWaiting(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := newInbox(10, false)
		go func() {
			for (sink{b}).Err() == nil {
				ctx, cancel := context.WithTimeout(bg, time.Microsecond)
				if _, err := b.receive(ctx); err != nil {
					time.Sleep(50 * time.Millisecond)
				}
				cancel()
			}
		}()
		began := time.Now()
		for i := range 4000 {
			b.put(message(i))
			time.Sleep(time.Millisecond)
		}
		b.end(errors.New("over"))
		time.Sleep(50 * time.Millisecond)
		require.LessOrEqual(t, time.Since(began), 5300*time.Millisecond)
	})
}

func TestBlockingInboxOverflowIsBounded(t *testing.T) {
	b, large := newInbox(1, true), Message{Payload: make([]byte, 1<<20)}
	for range 100 {
		b.addAsking(1)
		b.put(large)
		b.addAsking(-1)
	}
	require.Equal(t, 33, b.mu.held)
	require.Equal(t, 67, b.mu.missed.Dropped)
}

// A change by another goroutine costs a slow receiver no message, however large the backlog.
func TestBlockingInboxWaitsForASlowReceiverDuringAChange(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b, payload := newInbox(2, true), make([]byte, maxOverflow/8)
		b.addAsking(1)
		go func() {
			for range 30 {
				b.put(Message{Payload: payload})
			}
		}()
		for range 30 {
			time.Sleep(stuckAfter / 2)
			m, err := b.receive(bg)
			require.NoError(t, err)
			require.Nil(t, m.Missed)
		}
	})
}

func TestPingCostsAPausedReceiverNoMessage(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b, payload := newInbox(2, true), make([]byte, maxOverflow/8)
		b.addPinging(1)
		go func() {
			for range 30 {
				b.put(Message{Payload: payload})
			}
		}()
		time.Sleep(3 * stuckAfter)
		for range 30 {
			m, err := b.receive(bg)
			require.NoError(t, err)
			require.Nil(t, m.Missed)
		}
	})
}
