package fdengine_test

import (
	"context"
	"net"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/carry"
	"github.com/fdengine/fullduplex/fdengine"
	"github.com/fdengine/fullduplex/internal/testrig/scripted"
	"github.com/fdengine/fullduplex/pool"
)

// link is the route to a rig's server. Its settings apply to the dials that start afterwards.
type link struct {
	delay         atomic.Int64 // how long a dial takes
	refuses       atomic.Bool
	running, most atomic.Int32 // dials
}

const blackHole = int64(1000 * time.Hour)

// overLink runs f with an engine that dials over a link. It leases from a pool with the options po,
// or from a Leaser without a dial timeout if po is nil.
func overLink(t *testing.T, po *pool.Options, maxOutage time.Duration, f func(*testing.T, *rig, *link)) {
	synctest.Test(t, func(t *testing.T) {
		var r *rig
		l := new(link)
		dial := func(ctx context.Context, _, addr string) (net.Conn, error) {
			if l.refuses.Load() {
				return nil, errDown
			}
			l.most.Store(max(l.most.Load(), l.running.Add(1)))
			defer l.running.Add(-1)
			delay := l.delay.Load()
			if addr == "gone" {
				delay = blackHole
			}
			select {
			case <-time.After(time.Duration(delay)):
				return r.net.Dial(ctx, "mem", "server")
			case <-ctx.Done():
				return nil, ctx.Err()
			}
		}
		o := fdengine.Options{MaxOutage: maxOutage}
		if po != nil {
			own := *po
			own.DialFunc = dial
			if own.Find == nil {
				own.Addr = "server:1"
			}
			p, err := pool.New(own)
			require.NoError(t, err)
			defer p.Close()
			o.Leaser = p
		}
		r = newRig(t, setup{Engine: o})
		defer r.abandon()
		r.leaser.DialFunc = func(ctx context.Context) (net.Conn, error) { return dial(ctx, "", "") }
		f(t, r, l)
		r.finish()
	})
}

// untilServed makes calls until one succeeds, and returns how long that took. No call may wait
// longer than maxOutage.
func untilServed(t *testing.T, r *rig, maxOutage time.Duration) time.Duration {
	start := time.Now()
	for {
		var err error
		require.LessOrEqual(t, took(func() { err = r.Do(bg, scripted.Echo("x")) }), maxOutage+sweepSlack)
		if err == nil {
			return time.Since(start)
		}
		failsAs(t, err, carry.NotSent, fdengine.ErrUnavailable)
		require.Less(t, time.Since(start), 2*time.Minute, "no connection: %v", err)
		pass(10 * time.Millisecond)
	}
}

var leasers = map[string]*pool.Options{"pool": {}, "pool of one": {Size: 1}, "no DialTimeout": {DialTimeout: -1, Size: 1}, "own Leaser": nil}

// MaxOutage bounds the wait of a call, and not the dial.
func TestFirstDialMayOutlastMaxOutage(t *testing.T) {
	for name, po := range leasers {
		t.Run(name, func(t *testing.T) {
			overLink(t, po, time.Second, func(t *testing.T, r *rig, l *link) {
				l.delay.Store(int64(3500 * time.Millisecond))
				require.InDelta(t, 3.5, untilServed(t, r, time.Second).Seconds(), 0.01)
				require.Equal(t, 1, r.server.Executed())
				require.Zero(t, r.Stats().Outage)
				require.LessOrEqual(t, l.most.Load(), int32(2))
			})
		})
	}
}

func TestSlowDialEndsAnExpiredOutage(t *testing.T) {
	for name, po := range leasers {
		t.Run(name, func(t *testing.T) {
			overLink(t, po, time.Second, func(t *testing.T, r *rig, l *link) {
				l.refuses.Store(true)
				for range 5 {
					failsAs(t, r.Do(bg, scripted.Echo("down")), carry.NotSent, errDown)
				}
				l.refuses.Store(false)
				l.delay.Store(int64(400 * time.Millisecond))
				require.NoError(t, r.Do(bg, scripted.Echo("up")))
				require.Equal(t, 1, r.net.Dials())
			})
		})
	}
}

// A dial that gets no answer must not keep the engine from a server that is back.
func TestSilentDialDoesNotDelayRecovery(t *testing.T) {
	for name, tc := range map[string]struct {
		pool *pool.Options
		want time.Duration
	}{
		"pool":           {&pool.Options{DialTimeout: time.Hour}, time.Second},
		"pool of one":    {leasers["pool of one"], 5 * time.Second},
		"no DialTimeout": {leasers["no DialTimeout"], 30 * time.Second},
		"own Leaser":     {nil, 30 * time.Second},
	} {
		t.Run(name, func(t *testing.T) {
			overLink(t, tc.pool, time.Second, func(t *testing.T, r *rig, l *link) {
				l.delay.Store(blackHole)
				for range 3 {
					failsAs(t, r.Do(bg, scripted.Echo("down")), carry.NotSent, fdengine.ErrUnavailable)
				}
				synctest.Wait()
				l.delay.Store(0)
				require.LessOrEqual(t, untilServed(t, r, time.Second), tc.want+2*sweepSlack)
				synctest.Wait()
				require.Zero(t, l.running.Load())
			})
		})
	}
}

func TestSilentDialDoesNotHideAFailover(t *testing.T) {
	find := func(_ context.Context, failed bool) (string, error) {
		if failed {
			return "new", nil
		}
		return "gone", nil
	}
	overLink(t, &pool.Options{Find: find, DialTimeout: time.Hour}, time.Second, func(t *testing.T, r *rig, _ *link) {
		require.LessOrEqual(t, untilServed(t, r, time.Second), time.Second+2*sweepSlack)
	})
}

func TestFailFastAndShutdownDuringSlowDial(t *testing.T) {
	for name, po := range leasers {
		t.Run(name, func(t *testing.T) {
			overLink(t, po, time.Second, func(t *testing.T, r *rig, l *link) {
				l.delay.Store(blackHole)
				require.ErrorContains(t, r.Do(bg, scripted.Echo("a")), "nothing was heard from the server for 1s")
				fast := &scripted.Cmd{Token: "fast", Traits: fdengine.Spec{FailFast: true}}
				require.Zero(t, took(func() { failsAs(t, r.Do(bg, fast), carry.NotSent, fdengine.ErrUnavailable) }))
				require.Equal(t, time.Second, r.Stats().Outage)
				last := r.later(bg, scripted.Echo("last"))
				synctest.Wait()
				within(t, time.Second+sweepSlack, func() { _, _ = r.Shutdown(bg) })
				failsAs(t, <-last, carry.NotSent, fdengine.ErrUnavailable)
			})
		})
	}
}
