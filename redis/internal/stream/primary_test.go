package stream

import (
	"context"
	"io"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/carry"
	"github.com/fdengine/fullduplex/fdengine"
)

// shortReads ends each read as a caller's deadline does.
type shortReads struct {
	metered
	cancel context.CancelFunc
}

func (s *shortReads) Read(ctx context.Context, count int, block time.Duration) ([]Entry, error) {
	_, _ = s.metered.Read(ctx, count, block)
	s.cancel()
	return nil, &fdengine.CallError{Fate: carry.Answered, Cause: ctx.Err()}
}

func TestAnIdleConsumerWritesNowAndThen(t *testing.T) {
	for _, deadlines := range []bool{false, true} {
		synctest.Test(t, func(t *testing.T) {
			cost := newMeter()
			w := cost.attach(new(model).join(t, "a", 1))
			reads := &shortReads{metered: metered{w.view, cost}}
			if deadlines {
				w.c.group = reads
			}
			for began := time.Now(); time.Since(began) < 4*idleCheckEvery; {
				var ctx context.Context
				ctx, reads.cancel = context.WithCancel(t.Context())
				_, _ = w.c.Next(ctx)
				reads.cancel()
			}
			require.Equal(t, 3, cost.calls["XACK"], "deadlines: %v", deadlines)
		})
	}
}

func TestRareJobsNeedNoEmptyWrite(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cost := newMeter()
		w := cost.attach(new(model).join(t, "a", 1))
		for range 10 {
			w.findNothingFor(idleCheckEvery / 2)
			w.length++
			w.run(1, 0)
		}
		require.Equal(t, 10, cost.calls["XACK"])
	})
}

// An answered claim has reached a primary.
func TestATrimmedJobNeedsNoEmptyWrite(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cost := newMeter()
		w := cost.attach((&model{length: 1}).join(t, "a", 1))
		r := w.reserve()
		w.trimmed = 1
		for range 2 {
			held, err := r.Touch(t.Context())
			require.NoError(t, err)
			require.True(t, held)
		}
		require.Zero(t, cost.calls["XACK"])
	})
}

// noPrimary is a group whose address leads to no primary.
type noPrimary struct{ *view }

func (noPrimary) ReachPrimary(context.Context) error { return io.EOF }

func TestALostClaimProvesNoPrimary(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := (&model{length: 1}).join(t, "a", 1)
		w.c.group = noPrimary{w.view}
		r := w.reserve()
		w.loseClaim = true
		w.afterClaim = func() { w.pending = nil }

		_, err := r.Touch(t.Context())
		require.ErrorIs(t, err, io.EOF)
	})
}

func TestACompletedJobNeedsNoPrimary(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := (&model{length: 1}).join(t, "a", 1)
		w.c.group = noPrimary{w.view}
		r := w.reserve()
		w.pending = nil
		r.Complete()

		held, err := r.Touch(t.Context())
		require.NoError(t, err)
		require.False(t, held)
	})
}

func TestOnlyALaterDeliveryTakesAPrefetchedEntryWithoutAPrimary(t *testing.T) {
	for deliveries, want := range map[int]error{1: io.EOF, 2: nil} {
		synctest.Test(t, func(t *testing.T) {
			w := (&model{length: 2}).join(t, "a", 2)
			w.c.group = noPrimary{w.view}
			w.reserve()
			w.pending[1].Consumer = "rival"
			w.pending[1].Deliveries = deliveries
			time.Sleep(w.c.freshFor())

			var err error
			for len(w.c.ahead) > 0 && err == nil {
				_, err = w.c.Next(t.Context())
			}
			require.Equal(t, want, err)
		})
	}
}

func TestAFailedIdleWriteIsReturnedAndRepeated(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := new(model).join(t, "a", 1)
		w.c.group = noPrimary{w.view}
		failures := 0
		for range 100 {
			if _, err := w.c.Next(t.Context()); err == io.EOF {
				failures++
			}
		}
		require.Greater(t, failures, 10)
	})
}

func TestCloseChecksAPartialList(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := (&model{length: 3}).join(t, "a", 3)
		w.c.group = noPrimary{w.view}
		w.reserve()
		w.pending = w.pending[:2]

		require.ErrorIs(t, w.c.Close(t.Context()), io.EOF)
	})
}

// pausedWrites records, for each empty write, how long the read before it was to block.
type pausedWrites struct {
	Group
	lastBlock time.Duration
	writes    []time.Duration
}

func (p *pausedWrites) Read(ctx context.Context, count int, block time.Duration) ([]Entry, error) {
	p.lastBlock = block
	return p.Group.Read(ctx, count, block)
}

func (p *pausedWrites) ReachPrimary(context.Context) error {
	p.writes = append(p.writes, p.lastBlock)
	return nil
}

// A write pause holds such a read on the consumer's own connection, and so keeps the write off the shared one.
func TestTheIdleWriteFollowsAReadThatDoesNotBlock(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := new(model).join(t, "a", 1)
		group := &pausedWrites{Group: w.view}
		w.c.group = group
		for began := time.Now(); time.Since(began) < 3*idleCheckEvery; {
			_, err := w.c.Next(t.Context())
			require.NoError(t, err)
		}
		require.Equal(t, []time.Duration{0, 0}, group.writes)
	})
}

func TestAnotherOwnerWithTheSameCountIsCheckedAtThePrimary(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := (&model{length: 1}).join(t, "me", 1)
		w.c.group = noPrimary{w.view}
		r := w.reserve()
		w.pending[0].Consumer = "other"
		_, err := r.Touch(t.Context())
		require.ErrorIs(t, err, io.EOF)
	})
}

func TestAWriteBeforeAReadProvesNoPrimary(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := (&model{length: 2}).join(t, "a", 2)
		w.c.group = noPrimary{w.view}
		w.c.atPrimary = true
		w.reserve()
		w.pending = nil

		require.ErrorIs(t, w.c.Close(t.Context()), io.EOF)
	})
}
