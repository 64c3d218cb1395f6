package groupwait

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
	"go.uber.org/goleak"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

var errShort = errors.New("too few replicas")

// rig is a Group whose WAIT commands are answered by the test.
type rig struct {
	*Group
	t     *testing.T
	waits chan time.Duration // the timeout of each WAIT
}

func withRig(t *testing.T, test func(*testing.T, *rig)) {
	synctest.Test(t, func(t *testing.T) {
		r := &rig{t: t, waits: make(chan time.Duration, 1000)}
		r.Group = NewGroup(func(timeout time.Duration) { r.waits <- timeout })
		test(t, r)
	})
}

func inAnHour() time.Time { return time.Now().Add(time.Hour) }

// queue starts n writers, and returns once each has queued its write or is blocked in Join.
func (r *rig) queue(n int) {
	for range n {
		go func() {
			if turn, err := r.Join(r.t.Context(), inAnHour()); err == nil {
				turn.End(time.Second)
			}
		}()
		synctest.Wait()
	}
}

// written reports the reply to a write to the Group, and returns a channel that receives the result
// of Await.
func (r *rig) written(sent time.Time) <-chan error {
	result, w := make(chan error, 1), r.Written(sent, time.Second)
	go func() { result <- w.Await(r.t.Context(), inAnHour()) }()
	synctest.Wait()
	return result
}

func (r *rig) answer(shortfall error) {
	r.Answered(shortfall)
	r.Ended(true)
	synctest.Wait()
}

func TestHeldWritesShareOneWait(t *testing.T) {
	withRig(t, func(t *testing.T, r *rig) {
		r.queue(200)
		require.Len(t, r.waits, 1)
		first := r.written(time.Now())
		r.answer(nil)
		require.NoError(t, <-first)
		require.Len(t, r.waits, 2)
		a, b := r.written(time.Now()), r.written(time.Now())
		require.Zero(t, len(a)+len(b), "an earlier WAIT does not cover them")
		r.answer(errShort)
		require.Equal(t, []error{errShort, errShort}, []error{<-a, <-b})
		require.Len(t, r.waits, 2)
	})
}

func TestWaitCoversNoWriteOfAnotherConnection(t *testing.T) {
	withRig(t, func(t *testing.T, r *rig) {
		r.queue(1)
		result := r.written(time.Now())
		r.Reset()
		r.answer(nil)
		require.ErrorIs(t, <-result, ErrDisconnected)
	})
}

func TestReplayedWriteGetsAWait(t *testing.T) {
	withRig(t, func(t *testing.T, r *rig) {
		r.queue(1)
		r.Ended(false)
		result := r.written(time.Now())
		require.Len(t, r.waits, 2)
		r.answer(nil)
		require.NoError(t, <-result)
	})
}

func TestOutageIsNotCountedAsLatency(t *testing.T) {
	withRig(t, func(t *testing.T, r *rig) {
		r.queue(1)
		sent := time.Now()
		time.Sleep(time.Minute)
		r.Reset()
		r.written(sent)
		r.answer(nil)
		r.queue(100)
		require.Len(t, r.waits, 2)
	})
}

func TestJoinTimeoutReportsCause(t *testing.T) {
	withRig(t, func(t *testing.T, r *rig) {
		r.queue(2)
		_, err := r.Join(t.Context(), time.Now().Add(time.Second))
		require.ErrorIs(t, err, context.DeadlineExceeded)
		r.answer(errShort)
		_, err = r.Join(t.Context(), time.Now().Add(time.Second))
		require.ErrorIs(t, err, errShort)
		r.answer(nil)
		r.queue(1)
		require.Len(t, r.waits, 3, "those that left hold up no round")
	})
}

func TestRoundsOverlapOnlyWhileWaitsAreQuick(t *testing.T) {
	const ms = time.Millisecond
	for name, c := range map[string]struct {
		link, blocked time.Duration
		shortfall     error
		waits         int
		timeout       time.Duration
	}{
		"slow link":             {20 * ms, ms / 10, nil, maxDepth, quickWait + 20*ms},
		"slow link and replica": {20 * ms, 15 * ms, nil, 1, time.Second},
		"missing replica":       {20 * ms, ms / 10, errShort, 1, time.Second},
		"loopback":              {ms / 10, 0, nil, localDepth, quickWait + ms/10},
		"slow replica":          {ms / 10, 10 * ms, nil, 1, time.Second},
	} {
		withRig(t, func(t *testing.T, r *rig) {
			r.queue(1)
			<-r.waits
			r.written(time.Now().Add(-c.link))
			time.Sleep(c.blocked)
			r.answer(c.shortfall)
			r.queue(100)
			require.Len(t, r.waits, c.waits, name)
			require.Equal(t, c.timeout, <-r.waits, name)
		})
	}
}

func TestSerializedConnectionGetsNoWriteBehindAWait(t *testing.T) {
	for serial, want := range map[bool]int{true: 1, false: maxDepth} {
		withRig(t, func(t *testing.T, r *rig) {
			r.Serialize()
			if !serial {
				r.Reset()
			}
			r.queue(1)
			<-r.waits
			sent := time.Now()
			time.Sleep(20 * time.Millisecond)
			r.written(sent)
			r.answer(nil)
			r.queue(100)
			require.Len(t, r.waits, want)
		})
	}
}
