package stream

import (
	"context"
	"io"
	"math"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/carry"
	"github.com/fdengine/fullduplex/fdengine"
)

// faulty is a view whose next read or XPENDING can fail.
type faulty struct {
	*view
	cutRead     func() // if set, it runs in place of the next read, which loses its reply
	failPending bool
}

func (w worker) withFaults() *faulty {
	f := &faulty{view: w.view}
	w.c.group = f
	return f
}

func (f *faulty) Read(ctx context.Context, count int, block time.Duration) ([]Entry, error) {
	if f.cutRead != nil {
		callOnce(&f.cutRead)
		return nil, &fdengine.CallError{Fate: carry.MaybeExecuted}
	}
	return f.view.Read(ctx, count, block)
}

func (f *faulty) Pending(ctx context.Context, r Range) ([]Pending, error) {
	if f.failPending {
		f.failPending = false
		return nil, &fdengine.CallError{Fate: carry.NotSent, Cause: io.EOF}
	}
	_, r.To = r.Bounds()
	return f.view.Pending(ctx, r)
}

// readUnseen reads entries behind the consumer's back.
func (w worker) readUnseen(count int) {
	_, err := w.Read(w.t.Context(), count, 0)
	require.NoError(w.t, err)
}

// fail runs the consumer until a step fails.
func (w worker) fail() {
	for range 1000 {
		r, err := w.c.Next(w.t.Context())
		require.Nil(w.t, r)
		if err != nil {
			return
		}
	}
	w.t.Fatal("no error")
}

// completeIDs completes n jobs, and returns their ids.
func (w worker) completeIDs(n int) (ids []string) {
	for range n {
		ids = append(ids, w.reserve().ID)
		require.NoError(w.t, w.Ack(w.t.Context(), ids[len(ids)-1]))
	}
	return ids
}

func (w worker) touch(r *Reservation) (held bool) {
	held, err := r.Touch(w.t.Context())
	require.NoError(w.t, err)
	return held
}

// reports returns the ids that the consumer passes to Dropped and to Missed.
func (w worker) reports() (dropped, missed *[]string) {
	dropped, missed = new([]string), new([]string)
	w.c.Dropped = func(_ context.Context, id string, _ bool) error {
		*dropped = append(*dropped, id)
		return nil
	}
	w.c.Missed = func(_ context.Context, ids []string, _ bool) { *missed = append(*missed, ids...) }
	return dropped, missed
}

func TestTheEntriesOfALostReadGoFirst(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := (&model{length: 3}).join(t, "me", 2)
		w.withFaults().cutRead = func() { w.readUnseen(2) }
		w.fail()
		require.Equal(t, []string{"1-0", "2-0", "3-0"}, w.completeIDs(3))
	})
}

func TestALostReadThatRunsLateIsRecovered(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		began := time.Now()
		w := (&model{length: 3}).join(t, "me", 1)
		w.withFaults().cutRead = func() {}
		w.fail()
		_, err := w.c.Next(t.Context()) // finds nothing pending
		require.NoError(t, err)

		w.readUnseen(1)
		require.Equal(t, []string{"2-0", "1-0", "3-0"}, w.completeIDs(3))
		require.Less(t, time.Since(began), ttr)
	})
}

func TestARewindEndsOnlyTheEarlierReservation(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := (&model{length: 1}).join(t, "me", 1)
		before := w.reserve()
		*w.model = model{length: 1}
		after := w.reserve()
		require.False(t, w.touch(before))
		require.True(t, w.touch(after))
	})
}

func TestResetForgetsPrefetchedAndClaimedEntries(t *testing.T) {
	reset := func(w worker) {
		w.reserve()
		*w.model = model{length: 1}
		w.c.Reset()
		require.Equal(w.t, "1-0", w.reserve().ID)
	}
	synctest.Test(t, func(t *testing.T) { reset((&model{length: 3}).join(t, "me", 3)) })
	withDue(t, 3, 3, func(_ *testing.T, s *slotted) { reset(s.worker) })
}

func TestAFailedCheckDropsNoPrefetchedEntry(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := (&model{length: 2}).join(t, "me", 2)
		dropped, _ := w.reports()
		w.run(1, ttr/2)
		w.c.scan.postpone()
		w.withFaults().failPending = true
		w.fail()
		require.Equal(t, "2-0", w.reserve().ID)
		require.Empty(t, *dropped)
	})
}

func TestARedeliveryIsMissedOnlyOnceItIsGone(t *testing.T) {
	withDue(t, 1, 1, func(t *testing.T, s *slotted) {
		dropped, missed := s.reports()
		f := s.withFaults()
		s.trimmed = 1
		s.loseClaim = true
		s.afterClaim = func() { f.failPending = true }
		s.fail()
		require.Empty(t, *missed)

		s.findNothingFor(scanEvery)
		require.Equal(t, []string{"1-0"}, *missed)
		require.Empty(t, *dropped, "it was not prefetched")
	})
}

func TestARedeliveryCountsAsServed(t *testing.T) {
	withDue(t, 2, 2, func(t *testing.T, s *slotted) {
		s.reserve()
		served := 0
		s.c.Served = func() { served++ }
		s.reserve() // it was claimed with the first, so it needs no read
		require.Equal(t, 1, served)
	})
}

func TestTheHighestDeliveryCountDoesNotWrap(t *testing.T) {
	withDue(t, 1, 1, func(t *testing.T, s *slotted) {
		s.pending[0].Deliveries = math.MaxInt
		require.Equal(t, math.MaxInt, s.reserve().Deliveries)
	})
}
