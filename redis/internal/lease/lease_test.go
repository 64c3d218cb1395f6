package lease

import (
	"context"
	"errors"
	"io"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/fdengine"
	"github.com/fdengine/fullduplex/internal/testrig/memnet"
	"github.com/fdengine/fullduplex/pool"
	"github.com/fdengine/fullduplex/redis/internal/failure"
)

var errRefused = errors.New("refused")

func TestEachKindHasItsOwnLimit(t *testing.T) {
	withPool(t, func(t *testing.T, p *fixture) {
		for _, kind := range []Kind{Blocking, Lent} {
			p.take(t, kind)
			_, err := p.Take(timeout(t, time.Minute), newCall(), kind)
			requireNotSent(t, err, context.DeadlineExceeded)
			require.ErrorContains(t, err, "Options."+string(kind))
			require.NotErrorIs(t, err, fdengine.ErrUnavailable)
		}
	})
}

func TestReturnKeepsOnlyReusableConnections(t *testing.T) {
	withPool(t, func(t *testing.T, p *fixture) {
		p.take(t, Lent).Return(true, nil)
		require.Equal(t, 1, p.Conns.Stats().Idle)
		p.take(t, Lent).Return(false, io.EOF)
		require.Zero(t, p.Conns.Stats().Open)
	})
}

func TestTakeRetriesUntilTheServerIsBack(t *testing.T) {
	withPool(t, func(t *testing.T, p *fixture) {
		p.failDials(errRefused)
		time.AfterFunc(maxOutage/2, func() { p.failDials(nil) })
		p.take(t, Lent)
		require.Greater(t, p.dials.Load(), int32(2))
		require.Less(t, p.dials.Load(), int32(30), "it backs off")
	})
}

func TestTakeGivesUpInAnOutage(t *testing.T) {
	for name, tc := range map[string]struct {
		fault     error
		failFast  bool
		spent     time.Duration // how long the outage has lasted before Take
		ctx, want time.Duration
		causes    []error
	}{
		"MaxOutage":      {fault: errRefused, ctx: time.Hour, want: maxOutage, causes: []error{errRefused}},
		"earlier outage": {fault: errRefused, spent: time.Second, ctx: time.Hour, want: maxOutage - time.Second},
		"hanging dial":   {fault: memnet.ErrBlackHole, ctx: time.Hour, want: maxOutage},
		"FailFast":       {fault: errRefused, failFast: true, ctx: time.Hour, causes: []error{errRefused}},
		"permanent":      {fault: pool.Permanent(errRefused), ctx: time.Hour, causes: []error{errRefused}},
		"context":        {fault: errRefused, ctx: time.Second, want: time.Second, causes: []error{errRefused, context.DeadlineExceeded}},
	} {
		t.Run(name, func(t *testing.T) {
			withPool(t, func(t *testing.T, p *fixture) {
				p.failDials(tc.fault)
				start, call := time.Now(), newCall()
				call.FailFast = tc.failFast
				if tc.spent > 0 {
					call.Since = start.Add(-tc.spent)
				}
				_, err := p.Take(timeout(t, tc.ctx), call, Lent)
				requireNotSent(t, err, append(tc.causes, fdengine.ErrUnavailable)...)
				require.Equal(t, tc.want, time.Since(start))
				p.failDials(nil)
				p.take(t, Lent) // the failed Take no longer counts against the limit
			})
		})
	}
}

func TestWaitForCapacityIsNotCountedAsOutage(t *testing.T) {
	withPool(t, func(t *testing.T, p *fixture) {
		start, loan := time.Now(), p.take(t, Lent)
		time.AfterFunc(time.Minute, func() {
			p.failDials(errRefused)
			loan.Return(false, io.EOF)
		})
		_, err := p.Take(t.Context(), newCall(), Lent)
		requireNotSent(t, err, fdengine.ErrUnavailable)
		require.Equal(t, time.Minute+maxOutage, time.Since(start))
	})
}

func TestQueuedCallsShareAnOutage(t *testing.T) {
	withPool(t, func(t *testing.T, p *fixture) {
		p.failDials(errRefused)
		start, errs := time.Now(), make(chan error, 3)
		for range cap(errs) {
			go func() {
				_, err := p.Take(t.Context(), newCall(), Lent)
				errs <- err
			}()
		}
		for range cap(errs) {
			requireNotSent(t, <-errs, fdengine.ErrUnavailable, errRefused)
		}
		require.Equal(t, maxOutage, time.Since(start))
	})
}

func TestFailoverEndsTheBackoff(t *testing.T) {
	withPool(t, func(t *testing.T, p *fixture) {
		p.Backoff = pool.Backoff{Min: time.Hour, Max: time.Hour}
		p.failDials(errRefused)
		start := time.Now()
		time.AfterFunc(time.Second, func() {
			p.addr.Store("new")
			p.failDials(nil)
			p.move()
		})
		require.Equal(t, "new", p.take(t, Lent).Conn.Addr())
		require.Equal(t, time.Second, time.Since(start))
	})
}

func TestCanceledTakeDoesNotDial(t *testing.T) {
	withPool(t, func(t *testing.T, p *fixture) {
		_, err := p.Take(timeout(t, 0), newCall(), Lent)
		requireNotSent(t, err, context.DeadlineExceeded)
		require.Zero(t, p.dials.Load())
	})
}

func TestTakeInsideADialIsRefused(t *testing.T) {
	withPool(t, func(t *testing.T, p *fixture) {
		var err error
		p.onConnect = func(ctx context.Context) { _, err = p.Take(ctx, newCall(), Blocking) }
		p.take(t, Lent)
		requireNotSent(t, err, fdengine.ErrReentrant)
	})
}

func TestCloseFailsWaitingTakes(t *testing.T) {
	for name, block := range map[string]func(*testing.T, *fixture){
		"queued":      func(t *testing.T, p *fixture) { p.take(t, Lent) },
		"dialing":     func(_ *testing.T, p *fixture) { p.failDials(memnet.ErrBlackHole) },
		"backing off": func(_ *testing.T, p *fixture) { p.failDials(errRefused) },
	} {
		withPool(t, func(t *testing.T, p *fixture) {
			block(t, p)
			start := time.Now()
			time.AfterFunc(time.Second, func() { p.Close() })
			_, err := p.Take(t.Context(), newCall(), Lent)
			requireNotSent(t, err, fdengine.ErrClosed)
			require.Equal(t, time.Second, time.Since(start), name)
		})
	}
}

func TestClosedPoolAdmitsNothing(t *testing.T) {
	withPool(t, func(t *testing.T, p *fixture) {
		require.True(t, p.Close())
		require.False(t, p.Close())
		require.False(t, p.Hold())
		require.False(t, p.Begin(1))
		require.False(t, p.Go(func() {}))
		_, err := p.Take(t.Context(), newCall(), Lent)
		requireNotSent(t, err, fdengine.ErrClosed)
	})
}

func TestLoanSurvivesCloseButNotKill(t *testing.T) {
	withPool(t, func(t *testing.T, p *fixture) {
		loan := p.take(t, Lent)
		p.Close()
		require.False(t, closedWithin(loan.Conn, time.Minute))
		p.Kill()
		p.Wait()
		require.True(t, closedWithin(loan.Conn, time.Second))
		loan.Return(true, nil)
		require.Zero(t, p.Conns.Stats().Ignored, "the connection is given back once")
	})
}

func TestWaitBlocksUntilHoldsAndGoroutinesFinish(t *testing.T) {
	for name, use := range map[string]func(*fixture) bool{
		"Hold": func(p *fixture) bool { time.AfterFunc(time.Second, p.Release); return p.Hold() },
		"Go":   func(p *fixture) bool { return p.Go(func() { time.Sleep(time.Second) }) },
	} {
		withPool(t, func(t *testing.T, p *fixture) {
			start := time.Now()
			require.True(t, use(p), name)
			p.Close()
			p.Kill()
			p.Wait()
			require.Equal(t, time.Second, time.Since(start), name)
		})
	}
}

func TestDrainReportsFatesSinceClose(t *testing.T) {
	withPool(t, func(t *testing.T, p *fixture) {
		require.True(t, p.Begin(4))
		p.Finish(nil)
		p.Close()
		time.AfterFunc(time.Second, func() {
			p.Finish(nil)
			p.Finish(failure.NotSent(fdengine.ErrClosed, nil))
			p.Finish(&fdengine.CallError{Fate: fdengine.MaybeExecuted})
		})
		report := fdengine.Report{Answered: 10}
		require.NoError(t, p.Drain(t.Context(), &report))
		require.Equal(t, fdengine.Report{Answered: 11, NotSent: 1, MaybeExecuted: 1}, report)
		require.Error(t, p.Alive.Err())
	})
}

func TestDrainTimeoutLeavesCommandsInDoubt(t *testing.T) {
	withPool(t, func(t *testing.T, p *fixture) {
		p.Begin(2)
		p.Close()
		var report fdengine.Report
		require.ErrorIs(t, p.Drain(timeout(t, time.Second), &report), context.DeadlineExceeded)
		require.Equal(t, fdengine.Report{MaybeExecuted: 2}, report)
		require.Error(t, p.Alive.Err())
	})
}

func TestDrainCountsFromClusterShutdown(t *testing.T) {
	withPool(t, func(t *testing.T, p *fixture) {
		s := new(shard)
		p.Shard = s
		p.Begin(2)
		p.Finish(nil)
		s.closing.Store(true)
		p.Finish(nil)
		p.Close()
		var report fdengine.Report
		require.NoError(t, p.Drain(t.Context(), &report))
		require.Equal(t, fdengine.Report{Answered: 1}, report)
	})
}

// A dial that outlasts MaxOutage serves the next call, which waits no longer than it must.
func TestDialOutlastsMaxOutage(t *testing.T) {
	withPool(t, func(t *testing.T, p *fixture) {
		p.onConnect = func(ctx context.Context) {
			select {
			case <-time.After(maxOutage * 5 / 2):
			case <-ctx.Done():
			}
		}
		start := time.Now()
		for range 2 {
			ctx, cancel := context.WithCancel(t.Context())
			_, err := p.Take(ctx, newCall(), Lent)
			cancel()
			requireNotSent(t, err, fdengine.ErrUnavailable)
		}
		require.Equal(t, 2*maxOutage, time.Since(start))
		p.take(t, Lent)
		require.InDelta(t, 2.5*maxOutage.Seconds(), time.Since(start).Seconds(), 0.01)
	})
}

// A call that waits for a connection to resend its command may have run already.
func TestDrainCountsAWaitingCallWithItsDoubt(t *testing.T) {
	withPool(t, func(t *testing.T, p *fixture) {
		p.take(t, Lent)
		for _, maybe := range []bool{false, true} {
			call := newCall()
			call.Maybe = maybe
			go func() { _, _ = p.Take(t.Context(), call, Lent) }()
		}
		synctest.Wait()

		var report fdengine.Report
		p.Close()
		require.NoError(t, p.Drain(t.Context(), &report))
		require.Equal(t, fdengine.Report{NotSent: 1, MaybeExecuted: 1}, report)
	})
}
