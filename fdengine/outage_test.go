package fdengine_test

import (
	"context"
	"errors"
	"sync"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/carry"
	"github.com/fdengine/fullduplex/fdengine"
	"github.com/fdengine/fullduplex/internal/testrig/faults/tally"
	"github.com/fdengine/fullduplex/internal/testrig/scripted"
	"github.com/fdengine/fullduplex/pool"
)

func TestDialsFollowBackoff(t *testing.T) {
	t.Run("refused", func(t *testing.T) {
		o := fdengine.Options{MaxOutage: time.Second}
		bubble(t, setup{NoStart: true, Engine: o}, func(t *testing.T, r *rig) {
			d := took(func() { failsAs(t, r.Do(bg, scripted.Echo("x")), carry.NotSent, fdengine.ErrUnavailable) })
			require.InDelta(t, 1000, d.Milliseconds(), 50)
			require.InDelta(t, 12, r.net.Dials(), 10)
			pass(time.Hour)
			require.Less(t, r.net.Dials(), 30, "no work, no dial")
		})
	})
	t.Run("accepted and closed", func(t *testing.T) {
		o := fdengine.Options{BackoffMin: 50 * time.Millisecond}
		bubble(t, setup{Engine: o}, func(t *testing.T, r *rig) {
			r.server.RefuseConns(true)
			c := scripted.Echo("x")
			c.Traits.Timeout = 5 * time.Second
			failsAs(t, r.Do(bg, c), carry.NotSent, fdengine.ErrTimeout)
			require.LessOrEqual(t, r.net.Dials(), 25)
			require.GreaterOrEqual(t, r.net.Dials(), 5)
		})
	})
	t.Run("closed after the handshake", func(t *testing.T) {
		// The handshake succeeds and then the connection fails. Only a successful reply resets the
		// backoff.
		s := script{"p": first(12, scripted.DropBefore())}
		bubble(t, setup{Server: s.options()}, func(t *testing.T, r *rig) {
			c := scripted.ReplayEcho("p")
			c.Traits.Budget = 100
			d := took(func() { require.NoError(t, r.Do(bg, c)) })
			require.Greater(t, d, time.Second, "twelve pauses, growing")
			pass(time.Second)
			r.server.CloseConns()
			d = took(func() { require.NoError(t, r.Do(bg, scripted.ReplayEcho("q"))) })
			require.Less(t, d, 100*time.Millisecond, "and starts over after one")
		})
	})
	t.Run("jitter spreads the dials of many engines", func(t *testing.T) {
		synctest.Test(t, func(t *testing.T) {
			var at []time.Duration
			start := time.Now()
			var rs []*rig
			for range 100 {
				r := newRig(t, setup{})
				r.leaser.OnLease = func(int) error {
					if time.Since(start) < 3*time.Second {
						return errDown
					}
					return nil
				}
				rs = append(rs, r)
				go func() { _ = r.Do(bg, scripted.Echo("x")) }()
			}
			synctest.Wait()
			buckets := map[time.Duration]int{}
			for range 500 {
				pass(20 * time.Millisecond)
				n := 0
				for _, r := range rs {
					n += r.leaser.Counts().Granted
				}
				at = append(at, time.Duration(n))
				if n >= len(rs) && !tally.Full() {
					break
				}
			}
			for i := 1; i < len(at); i++ {
				buckets[time.Duration(i)] = int(at[i] - at[i-1])
				require.LessOrEqual(t, buckets[time.Duration(i)], 20)
			}
			require.Equal(t, time.Duration(100), at[len(at)-1])
			for _, r := range rs {
				r.finish()
			}
		})
	})
}

// By default, calls wait 5 s for an address that was never reached, since it is probably wrong, and
// 30 s for a server that was reached before. An explicit MaxOutage overrides both.
func TestMaxOutageDefaultsAndOverrides(t *testing.T) {
	down := &pool.DialError{Addr: "a:1", Phase: pool.PhaseConnect, Err: errDown}
	wait := func(o fdengine.Options, known bool) (d time.Duration) {
		bubble(t, setup{Engine: o}, func(t *testing.T, r *rig) {
			if known {
				require.NoError(t, r.Ping(bg))
			}
			r.leaser.OnLease = func(int) error { return down }
			r.server.CloseConns()
			synctest.Wait()
			start := time.Now()
			young := make(chan error, 1)
			go func() {
				time.Sleep(time.Second)
				young <- r.Do(bg, scripted.Echo("young"))
			}()
			failsAs(t, r.Do(bg, scripted.Echo("old")), carry.NotSent, fdengine.ErrUnavailable, down)
			d = time.Since(start)
			failsAs(t, <-young, carry.NotSent, fdengine.ErrUnavailable, down)
			require.Equal(t, d, time.Since(start), "all that wait end together")
		})
		return d
	}
	require.InDelta(t, 5, wait(fdengine.Options{}, false).Seconds(), 0.1)
	require.InDelta(t, 30, wait(fdengine.Options{}, true).Seconds(), 0.1)
	require.InDelta(t, 2, wait(fdengine.Options{MaxOutage: 2 * time.Second}, false).Seconds(), 0.1)
	require.InDelta(t, 12, wait(fdengine.Options{MaxOutage: 12 * time.Second}, false).Seconds(), 0.1, "who says so is believed")
	down.Phase, down.Err = pool.PhaseHandshake, pool.ErrForeign
	require.InDelta(t, 5, wait(fdengine.Options{}, false).Seconds(), 0.1, "a wrong port is a wrong address")
	bubble(t, setup{NoStart: true, Engine: fdengine.Options{MaxOutage: -1}}, func(t *testing.T, r *rig) {
		c := r.later(bg, scripted.Echo("c"))
		pass(time.Duration(tally.Count(3, 60)) * time.Minute)
		r.listen()
		require.NoError(t, <-c)
	})
}

// Once an outage has lasted MaxOutage, a new call waits for only one more dial attempt.
func TestCallInKnownOutageFailsSooner(t *testing.T) {
	bubble(t, setup{NoStart: true, Engine: fdengine.Options{MaxOutage: 3 * time.Second}}, func(t *testing.T, r *rig) {
		first := took(func() { failsAs(t, r.Do(bg, scripted.Echo("a")), carry.NotSent, fdengine.ErrUnavailable) })
		require.GreaterOrEqual(t, first, 3*time.Second)
		for range 3 {
			next := took(func() { failsAs(t, r.Do(bg, scripted.Echo("b")), carry.NotSent, fdengine.ErrUnavailable) })
			require.LessOrEqual(t, next, time.Second, "one attempt, and its pause")
		}
		r.listen()
		require.NoError(t, r.Do(bg, scripted.Echo("c")))
	})
}

// The error of a call that is canceled, times out or is closed during an outage must include the
// dial error.
func TestErrorDuringOutageIncludesDialError(t *testing.T) {
	refused := errors.New("refused")
	for how, class := range map[string]error{"ctx": context.DeadlineExceeded, "timeout": fdengine.ErrTimeout, "close": fdengine.ErrClosed} {
		bubble(t, setup{}, func(t *testing.T, r *rig) {
			r.leaser.OnLease = func(int) error { return refused }
			ctx, cancel := bg, context.CancelFunc(func() {})
			c := scripted.Echo("c")
			switch how {
			case "ctx":
				ctx, cancel = context.WithTimeout(bg, time.Second)
			case "timeout":
				c.Traits.Timeout = time.Second
			case "close":
				time.AfterFunc(time.Second, func() { _ = r.Close() })
			}
			defer cancel()
			err := r.Do(ctx, c)
			failsAs(t, err, carry.NotSent, class, fdengine.ErrNotSent, fdengine.ErrUnavailable, refused)
			require.ErrorContains(t, err, "refused")
		})
	}
}

func TestFailFastDuringAndAfterOutage(t *testing.T) {
	fast := func(token string) *scripted.Cmd {
		return &scripted.Cmd{Token: token, Traits: fdengine.Spec{FailFast: true}}
	}
	bubble(t, setup{NoStart: true}, func(t *testing.T, r *rig) {
		patient := r.later(bg, scripted.Echo("patient"))
		for range 20 {
			pass(50 * time.Millisecond)
			require.Zero(t, took(func() { failsAs(t, r.Do(bg, fast("a")), carry.NotSent, fdengine.ErrUnavailable, syscall.ECONNREFUSED) }))
		}
		r.listen()
		require.NoError(t, <-patient)
		require.NoError(t, r.Do(bg, fast("b")))
	})
	// With no other command waiting, FailFast commands must trigger the dials themselves.
	bubble(t, setup{NoStart: true}, func(t *testing.T, r *rig) {
		failsAs(t, r.Do(bg, fast("first")), carry.NotSent, fdengine.ErrUnavailable)
		pass(time.Minute)
		failsAs(t, r.Do(bg, fast("a")), carry.NotSent, fdengine.ErrUnavailable)
		r.listen()
		found := false
		for range 20 {
			found = r.Do(bg, fast("b")) == nil
			if found {
				break
			}
			pass(100 * time.Millisecond)
		}
		require.True(t, found)
		r.server.CloseConns()
		synctest.Wait()
		require.NoError(t, r.Do(bg, fast("c")), "a connection that died is no outage yet")
	})
}

func TestLoadingServerFailsHandshake(t *testing.T) {
	bubble(t, setup{}, func(t *testing.T, r *rig) {
		r.server.RefuseAll("LOADING Redis is loading the dataset in memory")
		oc := &outcomes{}
		cs := echoes("c", 100, carry.NoRetry)
		for _, c := range cs {
			c.Traits.Timeout = 5 * time.Second
		}
		short := scripted.Echo("short")
		short.Traits.Timeout = 500 * time.Millisecond
		submitAll(t, r, oc, cs...)
		failsAs(t, r.Do(bg, short), carry.NotSent, fdengine.ErrTimeout)
		pass(1500 * time.Millisecond)
		require.LessOrEqual(t, r.net.Dials(), 20)
		for i := range r.server.Conns() {
			require.Empty(t, r.server.ConnTokens(i), "no command before the handshake passed")
		}
		r.server.RefuseAll("")
		pass(2 * time.Second)
		ok(t, oc, cs...)
		require.Equal(t, tokens(cs), r.server.Order())
	})
}

func TestPermanentLeaseErrorFailsWaitingCalls(t *testing.T) {
	wrong := errors.New("WRONGPASS invalid")
	bubble(t, setup{Server: script{"p": always(scripted.DropAfter())}.options()}, func(t *testing.T, r *rig) {
		require.NoError(t, r.Ping(bg))
		synctest.Wait()
		r.leaser.OnLease = func(n int) error {
			if n < 4 {
				time.Sleep(10 * time.Millisecond)
				return pool.Permanent(wrong)
			}
			return nil
		}
		p := r.later(bg, scripted.ReplayEcho("p"))
		synctest.Wait()
		q := r.later(bg, scripted.Echo("q"))
		failsAs(t, <-p, carry.MaybeExecuted, fdengine.ErrUnavailable, wrong)
		failsAs(t, <-q, carry.NotSent, fdengine.ErrUnavailable, wrong)
		for {
			err := r.Do(bg, scripted.Echo("later"))
			if err == nil {
				break
			}
			failsAs(t, err, carry.NotSent, fdengine.ErrUnavailable, wrong)
		}
		require.Equal(t, 4, r.leaser.Counts().Leases)
	})
}

// MaxOutage must bound a write that a replica keeps refusing, even though the replica answers reads
// in the meantime.
func TestRefusedWriteExpiresDespiteReads(t *testing.T) {
	s := scripted.Options{Script: func(_ *scripted.ServerConn, req scripted.Request) scripted.Action {
		if req.Token() == "write" {
			return scripted.Refuse("READONLY")
		}
		return scripted.Action{}
	}}
	bubble(t, setup{Server: s, Engine: fdengine.Options{MaxOutage: time.Second}}, func(t *testing.T, r *rig) {
		require.NoError(t, r.Ping(bg))
		var wg sync.WaitGroup
		stop := make(chan struct{})
		for i := range 8 {
			wg.Go(func() {
				for {
					select {
					case <-stop:
						return
					default:
						require.NoError(t, r.Do(bg, scripted.Echo("read"+itoa(i))))
						time.Sleep(100 * time.Microsecond)
					}
				}
			})
		}
		d := took(func() { failsAs(t, r.Do(bg, scripted.Echo("write")), carry.NotSent, fdengine.ErrUnavailable) })
		close(stop)
		wg.Wait()
		require.InDelta(t, time.Second, d, float64(200*time.Millisecond))
		require.Less(t, r.server.Conns(), 40, "dials back off")
	})
}
