package fdengine_test

import (
	"context"
	"log/slog"
	"slices"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/carry"
	"github.com/fdengine/fullduplex/fdengine"
	"github.com/fdengine/fullduplex/internal/enginehook"
	"github.com/fdengine/fullduplex/internal/testrig/memnet"
	"github.com/fdengine/fullduplex/internal/testrig/scripted"
	"github.com/fdengine/fullduplex/pool"
)

func failFastEcho(token string) *scripted.Cmd {
	return &scripted.Cmd{Token: token, Traits: fdengine.Spec{FailFast: true}}
}

// pingFor pings the server, and gives up after d.
func (r *rig) pingFor(d time.Duration) error {
	ctx, cancel := context.WithTimeout(bg, d)
	defer cancel()
	return r.Ping(ctx)
}

// A FailFast command that is rejected during an outage causes one dial, not a series.
func TestFailFastProbesOnce(t *testing.T) {
	bubble(t, setup{NoStart: true}, func(t *testing.T, r *rig) {
		for dials := 1; dials <= 3; dials++ {
			failsAs(t, r.Do(bg, failFastEcho("a")), carry.NotSent, fdengine.ErrUnavailable)
			pass(time.Minute)
			require.Equal(t, dials, r.net.Dials())
		}
	})
}

// MaxOutage limits the wait for a Leaser that knows nothing of it.
func TestMaxOutageBoundsASilentLeaser(t *testing.T) {
	bubble(t, setup{OnDial: silentDial, Engine: fdengine.Options{MaxOutage: time.Second}}, func(t *testing.T, r *rig) {
		synctest.Wait()
		d := took(func() { failsAs(t, r.Ping(bg), carry.NotSent, fdengine.ErrUnavailable, context.DeadlineExceeded) })
		require.InDelta(t, time.Second, d, float64(6*ms))
	})
}

// A call that finds the engine idle gets a whole attempt, although an earlier outage is about to expire.
func TestCallAfterIdleGetsAWholeAttempt(t *testing.T) {
	dial := func(n int, _, _ *memnet.Conn) error {
		if n == 1 {
			return syscall.ECONNREFUSED
		}
		time.Sleep(500 * ms)
		return nil
	}

	bubble(t, setup{OnDial: dial, Engine: fdengine.Options{MaxOutage: time.Second}}, func(t *testing.T, r *rig) {
		failsAs(t, r.Do(bg, failFastEcho("a")), carry.NotSent, fdengine.ErrUnavailable)
		pass(900 * ms)
		require.NoError(t, r.Ping(bg))
	})
}

// An engine tells its client for how long it has needed a connection: over all attempts, and not while
// it was idle or connected.
func TestDialingTimeCoversTheCurrentNeed(t *testing.T) {
	bubble(t, setup{NoStart: true, Engine: fdengine.Options{MaxOutage: -1}}, func(t *testing.T, r *rig) {
		dialing := func() time.Duration { return enginehook.BlockedOf(r.Engine).Dialing }
		require.Error(t, r.pingFor(time.Second))
		require.Equal(t, time.Second, dialing())

		pass(time.Minute)
		require.Zero(t, dialing())

		result := r.later(bg, scripted.ReplayEcho("a"))
		pass(2 * time.Second)
		require.Equal(t, 2*time.Second, dialing())

		r.listen()
		require.NoError(t, <-result)
		require.Zero(t, dialing())

		r.together(func() {
			result = r.later(bg, scripted.ReplayEcho("b"))
			pass(time.Second)
			r.server.CloseConns() // the next handshake waits for the server
			pass(time.Second)
			require.Equal(t, time.Second, dialing())
		})
		require.NoError(t, <-result)
	})
}

// Only a pause of more than MaxOutage starts an outage over. Without a MaxOutage, none does.
func TestOutageContinuesAcrossAShortPause(t *testing.T) {
	for name, c := range map[string]struct{ maxOutage, pause, want time.Duration }{
		"short":    {time.Minute, 59 * time.Second, 59 * time.Second},
		"long":     {time.Minute, 61 * time.Second, 0},
		"no limit": {-1, time.Hour, time.Hour},
	} {
		t.Run(name, func(t *testing.T) {
			bubble(t, setup{NoStart: true, Engine: fdengine.Options{MaxOutage: c.maxOutage}}, func(t *testing.T, r *rig) {
				pass(time.Hour)
				require.Error(t, r.Do(bg, failFastEcho("a")))
				require.Contains(t, r.Stats().LastError, "refused")

				pass(c.pause)
				require.Error(t, r.Do(bg, failFastEcho("b")))
				require.Equal(t, c.want, r.Stats().Outage)
			})
		})
	}
}

// A connection that has had work all along, or until recently, and then fails, continues the outage.
func TestBusyConnContinuesTheOutage(t *testing.T) {
	for name, before := range map[string]func(r *rig){
		"a command is in flight": func(r *rig) { r.later(bg, scripted.Echo("stalls")) },
		"a refusal is recent": func(r *rig) {
			require.Error(r.t, r.Stream().Do(bg, scripted.Echo("busy")))
		},
	} {
		t.Run(name, func(t *testing.T) {
			s := script{
				"lost":   always(scripted.DropBefore()),
				"busy":   always(scripted.Action{Delay: 2 * time.Second, Refuse: "BUSY"}),
				"stalls": always(scripted.Stall()),
			}
			o := fdengine.Options{MaxOutage: time.Second, ReadTimeout: 3 * time.Second}
			bubble(t, setup{Server: s.options(), Engine: o}, func(t *testing.T, r *rig) {
				began := time.Now()
				require.Error(t, r.Do(bg, scripted.Echo("lost")))
				before(r)
				time.Sleep(time.Until(began.Add(2500 * ms)))

				require.ErrorIs(t, r.Do(bg, scripted.ReplayEcho("stalls")), fdengine.ErrUnavailable)
				require.Equal(t, time.Since(began), r.Stats().Outage)
				require.Equal(t, 2, r.net.Dials())
			})
		})
	}
}

// Once there is a connection, MaxOutage no longer limits the wait in the queue.
func TestMaxOutageEndsWithTheDial(t *testing.T) {
	s := script{"c0": always(scripted.Delay(2 * time.Second))}
	bubble(t, setup{Server: s.options(), Engine: fdengine.Options{MaxOutage: time.Second, Window: 1}}, func(t *testing.T, r *rig) {
		require.NoError(t, r.DoBatch(bg, commands(echoes("c", 2, carry.NoRetry)), nil))
	})
}

// A dial that outlasts MaxOutage and then succeeds leaves no outage behind.
func TestLateDialClearsTheOutage(t *testing.T) {
	slowFirstDial := func(n int, _, _ *memnet.Conn) error {
		if n == 1 {
			time.Sleep(2 * time.Second)
		}
		return nil
	}

	bubble(t, setup{OnDial: slowFirstDial, Engine: fdengine.Options{MaxOutage: time.Second}}, func(t *testing.T, r *rig) {
		failsAs(t, r.Ping(bg), carry.NotSent, fdengine.ErrUnavailable)
		pass(500 * ms)
		require.InDelta(t, 1500*ms, r.Stats().Outage, float64(6*ms))
		require.Contains(t, r.Stats().LastError, "nothing was heard")

		pass(time.Second)
		require.Zero(t, r.Stats().Outage)

		// An idle connection that closes is no outage either, although it has never had a reply.
		r.server.CloseConns()
		synctest.Wait()
		require.NoError(t, r.Do(bg, failFastEcho("a")))
	})
}

// How long commands wait by default depends on what the errors of the attempts say about the server.
func TestLeaseErrorsDecideTheWait(t *testing.T) {
	const atOnce, unreached, reached = 0, 5 * time.Second, 30 * time.Second
	refused := &pool.DialError{Phase: pool.PhaseConnect, Err: syscall.ECONNREFUSED}
	loading := &pool.DialError{Phase: pool.PhaseHandshake, Err: errDown}
	denied := &pool.DialError{Phase: pool.PhaseHandshake, Err: pool.Permanent(errDown)}

	for name, c := range map[string]struct {
		cycle []error
		want  time.Duration
	}{
		"refused":               {[]error{refused}, unreached},
		"foreign server":        {[]error{&pool.DialError{Phase: pool.PhaseHandshake, Err: pool.ErrForeign}}, unreached},
		"failed handshake":      {[]error{loading}, reached},
		"reached once":          {append([]error{loading}, slices.Repeat([]error{refused}, 1000)...), reached},
		"error of a Leaser":     {[]error{errDown}, reached},
		"permanent":             {[]error{denied}, atOnce},
		"sometimes permanent":   {[]error{denied, loading}, reached},
		"closed":                {[]error{pool.ErrClosed}, atOnce},
		"sometimes closed":      {[]error{pool.ErrClosed, loading}, reached},
		"other pool was closed": {[]error{&pool.DialError{Phase: pool.PhaseHandshake, Err: pool.ErrClosed}}, reached},
	} {
		t.Run(name, func(t *testing.T) {
			bubble(t, setup{}, func(t *testing.T, r *rig) {
				r.leaser.OnLease = func(n int) error { return c.cycle[(n-1)%len(c.cycle)] }
				d := took(func() { failsAs(t, r.Ping(bg), carry.NotSent, fdengine.ErrUnavailable) })
				require.InDelta(t, c.want, d, float64(25*ms))
			})
		})
	}
}

// Two leases that find the pool closed are not in a row if one between them succeeded.
func TestLeaseBetweenClosedPoolsStartsTheCountOver(t *testing.T) {
	bubble(t, setup{}, func(t *testing.T, r *rig) {
		r.leaser.OnLease = func(n int) error {
			if n%2 == 1 {
				return pool.ErrClosed
			}
			return nil
		}

		for range 2 { // the second causes a lease, but sends nothing
			require.Error(t, r.Do(bg, failFastEcho("a")))
			pass(time.Second)
		}
		r.server.CloseConns()
		synctest.Wait()
		require.NoError(t, r.Ping(bg))
	})
}

// However long the backoff, a command gets an attempt before it fails: at the end of MaxOutage, and
// within half of it once the outage has expired.
func TestBackoffLeavesAnAttemptWithinMaxOutage(t *testing.T) {
	o := fdengine.Options{MaxOutage: time.Second, BackoffMin: 1000 * time.Hour, BackoffMax: 1000 * time.Hour}
	for failures, want := range map[int]time.Duration{1: time.Second, 2: 1500 * ms} {
		bubble(t, setup{Engine: o}, func(t *testing.T, r *rig) {
			r.leaser.OnLease = func(n int) error {
				if n <= failures {
					return errDown
				}
				return nil
			}

			began := time.Now()
			for range failures - 1 {
				failsAs(t, r.Ping(bg), carry.NotSent, fdengine.ErrUnavailable, errDown)
			}
			require.NoError(t, r.Ping(bg))
			require.Equal(t, want, time.Since(began))
		})
	}
}

// movingLeaser is a Leaser that reports a failover by closing moved.
type movingLeaser struct {
	*scripted.Leaser
	moved chan struct{}
}

func (l *movingLeaser) Moves() <-chan struct{} { return l.moved }

func TestFailoverEndsTheBackoff(t *testing.T) {
	l := new(movingLeaser)
	o := fdengine.Options{Leaser: l, MaxOutage: -1, BackoffMin: 1000 * time.Hour, BackoffMax: 1000 * time.Hour}
	bubble(t, setup{NoStart: true, Engine: o}, func(t *testing.T, r *rig) {
		l.Leaser = r.leaser
		l.moved = make(chan struct{})
		result := r.later(bg, scripted.Echo("a"))
		pass(ms)

		r.listen()
		close(l.moved)
		require.Zero(t, took(func() { require.NoError(t, <-result) }))
	})
}

// The engine logs an outage after a second, then once a minute, and when it ends. It leaves failed
// dials to the pool.
func TestOutageIsLoggedSparingly(t *testing.T) {
	const down, up = "no answer from the server", "the server answers again"
	for name, c := range map[string]struct {
		err   error
		lasts time.Duration
		want  []string
	}{
		"brief":       {errDown, 900 * ms, nil},
		"seconds":     {errDown, 50 * time.Second, []string{down, up}},
		"minutes":     {errDown, 150 * time.Second, []string{down, down, down, up}},
		"failed dial": {&pool.DialError{Err: errDown}, 10 * time.Second, nil},
	} {
		t.Run(name, func(t *testing.T) {
			lines := make(chan string, 1000)
			log := pool.NewLogger(slog.New(&logHook{func(line slog.Record) { lines <- line.Message }}))
			bubble(t, setup{Engine: fdengine.Options{Logger: log, MaxOutage: -1}}, func(t *testing.T, r *rig) {
				began := time.Now()
				r.leaser.OnLease = func(int) error {
					if time.Since(began) < c.lasts {
						return c.err
					}
					return nil
				}
				require.NoError(t, r.Ping(bg))
				synctest.Wait()

				var got []string
				for len(lines) > 0 {
					got = append(got, <-lines)
				}
				require.Equal(t, c.want, got)
			})
		})
	}
}

// A command that arrives during an attempt that has outlasted the outage gets one attempt of its own, at once.
func TestCallBehindAnExpiredAttemptGetsTheNext(t *testing.T) {
	const never = 1000 * time.Hour
	o := fdengine.Options{MaxOutage: time.Second, BackoffMin: never, BackoffMax: never}
	bubble(t, setup{Engine: o}, func(t *testing.T, r *rig) {
		r.leaser.OnLease = func(n int) error {
			if n == 1 {
				time.Sleep(1200 * ms)
			}
			time.Sleep(ms)
			return errDown
		}
		failsAs(t, r.Ping(bg), carry.NotSent, fdengine.ErrUnavailable)

		d := took(func() { failsAs(t, r.Ping(bg), carry.NotSent, fdengine.ErrUnavailable, errDown) })
		require.InDelta(t, 200*ms, d, float64(6*ms))
		require.Equal(t, 2, r.leaser.Counts().Leases)
	})
}

// A connection that answers nothing does not give the next dial a new MaxOutage.
func TestMaxOutageSpansAUselessConn(t *testing.T) {
	dial := func(n int, _, _ *memnet.Conn) error {
		return map[int]error{1: syscall.ECONNREFUSED, 3: memnet.ErrBlackHole}[n]
	}
	s := script{"a": always(scripted.Action{Delay: 500 * ms, DropBefore: true})}

	bubble(t, setup{OnDial: dial, Server: s.options(), Engine: fdengine.Options{MaxOutage: time.Second}}, func(t *testing.T, r *rig) {
		d := took(func() { require.ErrorIs(t, r.Do(bg, scripted.ReplayEcho("a")), fdengine.ErrUnavailable) })
		require.InDelta(t, time.Second, d, float64(11*ms))
	})
}

// An engine takes a redirected command although the replays that were ahead in its queue were canceled.
func TestRedirectFollowsCanceledReplays(t *testing.T) {
	from := setup{Server: script{"moves": always(scripted.Refuse("MOVED 1 b:1"))}.options()}
	to := setup{Server: script{"lost": always(scripted.DropBefore())}.options(), OnDial: func(n int, _, _ *memnet.Conn) error {
		if n == 2 {
			time.Sleep(2 * time.Second)
		}
		return nil
	}}

	twoEngines(t, from, to, func(t *testing.T, engines *pair) {
		ctx, cancel := context.WithTimeout(bg, 500*ms)
		defer cancel()
		require.Error(t, engines.b.DoBatch(ctx, replayEchoes("lost lost lost"), nil))

		pass(500 * ms)
		require.NoError(t, engines.a.Do(bg, scripted.Echo("moves")))
	})
}
