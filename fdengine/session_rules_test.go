package fdengine_test

import (
	"context"
	"net"
	"runtime"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/carry"
	"github.com/fdengine/fullduplex/fdengine"
	"github.com/fdengine/fullduplex/internal/testrig/scripted"
	"github.com/fdengine/fullduplex/pool"
)

// A Leaser without a limit of its own is given 30 s, or MaxOutage and a second if that is longer.
func TestLeaseHasATimeLimit(t *testing.T) {
	for maxOutage, want := range map[time.Duration]time.Duration{time.Second: 30 * time.Second, time.Minute: 61 * time.Second, -1: 0} {
		bubble(t, setup{Engine: fdengine.Options{MaxOutage: maxOutage}}, func(t *testing.T, r *rig) {
			var limit time.Duration
			dial := r.leaser.DialFunc
			r.leaser.DialFunc = func(ctx context.Context) (net.Conn, error) {
				if at, ok := ctx.Deadline(); ok {
					limit = time.Until(at)
				}
				return dial(ctx)
			}

			require.NoError(t, r.Ping(bg))
			require.Equal(t, want, limit)
		})
	}
}

// Renew replaces a connection whatever its age limit is, but not in its first 100 ms.
func TestRenewPrecedesMaxAge(t *testing.T) {
	for age, want := range map[time.Duration]time.Duration{10 * ms: 100 * ms, time.Second: time.Second} {
		pooled(t, setup{}, time.Hour, func(t *testing.T, r *rig, p *pool.Pool, logins *atomic.Int32) {
			checksEarly := &scripted.Cmd{Token: "a", Traits: fdengine.Spec{Timeout: 50 * ms}} // makes the engine look at its timers
			require.NoError(t, r.Do(bg, checksEarly))
			pass(age)
			p.Renew(0)
			if want > age {
				pass(want - age - ms)
				require.EqualValues(t, 1, logins.Load())
			}

			pass(7 * ms)
			require.EqualValues(t, 2, logins.Load())
		})
	}
}

// IdleRelease does not give up a connection while a reply is due on it.
func TestIdleReleaseSparesASlowCommand(t *testing.T) {
	s := script{"slow": always(scripted.Delay(time.Minute))}
	o := fdengine.Options{IdleRelease: 30 * time.Second, ReadTimeout: -1}
	bubble(t, setup{Server: s.options(), Engine: o}, func(t *testing.T, r *rig) {
		require.NoError(t, r.Do(bg, scripted.Echo("slow")))
	})
}

// misencoded is a client's command whose payload has no place in its request.
type misencoded struct{ *ownCmd }

func (m misencoded) Encode(dst []byte, _ int, _ bool) (request []byte, afterPayload int, payload string) {
	return append(dst, "x"...), 2, "payload"
}

// A panic in the writer's own code closes the engine, unlike one in the connection's Write.
func TestPanicOfTheWriterBreaksTheEngine(t *testing.T) {
	bubble(t, setup{}, func(t *testing.T, r *rig) {
		require.NoError(t, r.Ping(bg))
		require.ErrorIs(t, r.Do(bg, misencoded{own(scripted.Echo("a"))}), fdengine.ErrBroken)
		failsAs(t, r.Ping(bg), carry.NotSent, fdengine.ErrBroken)
		require.EqualValues(t, 1, r.Stats().Panics)
	})
}

// keepsDeadlines is a connection whose SetDeadline fails, although SetReadDeadline works.
type keepsDeadlines struct{ net.Conn }

func (keepsDeadlines) SetDeadline(time.Time) error { return errDown }

// leaseLog is a Leaser that keeps its first lease, and records whether Remove was called.
type leaseLog struct {
	*scripted.Leaser
	first   atomic.Pointer[pool.Conn]
	removed atomic.Bool
}

func (l *leaseLog) Put(c *pool.Conn) {
	if c.ShouldHandoff() {
		l.Leaser.Remove(c, nil) // as a pool does
	} else {
		l.Leaser.Put(c)
	}
}

func (l *leaseLog) Remove(c *pool.Conn, why error) {
	l.removed.Store(true)
	l.Leaser.Remove(c, why)
}

func (l *leaseLog) Lease(ctx context.Context) (*pool.Conn, error) {
	c, err := l.Leaser.Lease(ctx)
	l.first.CompareAndSwap(nil, c)
	return c, err
}

// sessionEnd is what an engine reports about the end of its first connection.
type sessionEnd struct {
	reason                  string
	removed, fenced, failed bool // passed to Remove; marked as broken; has set Stats.LastError
	cuts, retired, renewals uint64
}

// Each way in which a session ends has its reason, its counter and its way back to the Leaser.
func TestEachEndOfASessionIsReported(t *testing.T) {
	send := func(token string) func(*rig, *pool.Conn) {
		return func(r *rig, _ *pool.Conn) { _ = r.Do(bg, scripted.Echo(token)) }
	}
	idle := func(*rig, *pool.Conn) { pass(35 * time.Second) }

	for name, c := range map[string]struct {
		wrap func(net.Conn) net.Conn
		end  func(*rig, *pool.Conn)
		want sessionEnd
	}{
		"Shutdown":    {end: func(r *rig, _ *pool.Conn) { _, _ = r.Shutdown(bg) }, want: sessionEnd{reason: "graceful"}},
		"IdleRelease": {end: idle, want: sessionEnd{reason: "idle"}},
		"no deadlines": {
			wrap: func(c net.Conn) net.Conn { return noDeadlineConn{c} }, end: idle,
			want: sessionEnd{reason: "retire", removed: true, failed: true, retired: 1},
		},
		"deadlines stay": {
			wrap: func(c net.Conn) net.Conn { return keepsDeadlines{c} }, end: idle,
			want: sessionEnd{reason: "idle", removed: true},
		},
		"MaxHold": {
			end:  func(r *rig, c *pool.Conn) { pass(2 * time.Second); send("a")(r, c) },
			want: sessionEnd{reason: "recycle", renewals: 1},
		},
		"handoff": {
			end:  func(r *rig, c *pool.Conn) { c.MarkHandoff(); r.later(bg, scripted.Echo("a")) },
			want: sessionEnd{reason: "recycle"},
		},
		"refusal":      {end: send("refused"), want: sessionEnd{reason: "retire", removed: true, failed: true, retired: 1}},
		"lost command": {end: send("lost"), want: sessionEnd{reason: "cut", removed: true, fenced: true, failed: true, cuts: 1}},
		"closed while idle": {
			end:  func(r *rig, _ *pool.Conn) { r.server.CloseConns() },
			want: sessionEnd{reason: "cut", removed: true, failed: true, cuts: 1},
		},
	} {
		t.Run(name, func(t *testing.T) {
			seen := new(events)
			l := new(leaseLog)
			s := script{"refused": first(1, scripted.Refuse("READONLY")), "lost": always(scripted.DropAfter())}
			o := fdengine.Options{Leaser: l, Observer: seen, IdleRelease: 30 * time.Second, MaxHold: time.Second, PingEvery: -1}
			bubble(t, setup{Server: s.options(), Engine: o, Wrap: c.wrap}, func(t *testing.T, r *rig) {
				l.Leaser = r.leaser
				for range 2 { // the engine must see a write that is later than the dial
					require.NoError(t, r.Ping(bg))
					pass(ms)
				}

				conn := l.first.Load()
				c.end(r, conn)
				stats := r.Stats()
				ev := seen.of(fdengine.EventSessionEnd)[0]
				require.Equal(t, "server", ev.Addr)

				got := sessionEnd{reason: ev.Reason, removed: l.removed.Load(), fenced: conn.Broken()}
				got.failed = stats.LastError != ""
				got.cuts = stats.Cuts
				got.retired = stats.Retired
				got.renewals = stats.Renewals
				require.Equal(t, c.want, got)
			})
		})
	}
}

// A connection counts as a failed attempt only if there was work for it, and no reply showed that the
// server works.
func TestOnlyAUselessConnStartsAnOutage(t *testing.T) {
	for tokens, outage := range map[string]bool{"lost": true, "refused": true, "good lost": false, "good refused": false} {
		s := script{"lost": always(scripted.DropAfter()), "refused": always(scripted.Refuse("READONLY"))}
		bubble(t, setup{Server: s.options()}, func(t *testing.T, r *rig) {
			for token := range strings.FieldsSeq(tokens) {
				_ = r.Stream().Do(bg, scripted.Echo(token))
			}
			pass(time.Second)
			require.Equal(t, outage, r.Stats().Outage > 0, tokens)
		})
	}
}

// A Protocol that cannot be created fails the attempt, and gives its connection back.
func TestMissingProtocolFailsTheAttempt(t *testing.T) {
	for reason, protocol := range map[string]func() fdengine.Protocol{
		"returned nil": func() fdengine.Protocol { return nil },
		"no parser":    func() fdengine.Protocol { panic("no parser") },
	} {
		seen := new(events)
		bubble(t, setup{Engine: fdengine.Options{Observer: seen, Protocol: protocol}}, func(t *testing.T, r *rig) {
			err := r.Do(bg, failFastEcho("a"))
			failsAs(t, err, carry.NotSent, fdengine.ErrUnavailable)
			require.ErrorContains(t, err, reason)
			require.EqualValues(t, 1, r.Stats().LeaseErrors)
			require.Equal(t, []error{seen.of(fdengine.EventLeaseFailed)[0].Err}, r.leaser.Reasons())
		})
	}
}

// With MaxHold, a Leaser that offers an expired connection again gets it back after another MaxHold.
// Without, an expired connection is used for 100 ms.
func TestExpiredConnIsStillOfUse(t *testing.T) {
	for maxHold, want := range map[time.Duration]time.Duration{time.Second: time.Second, 0: 100 * ms} {
		l := new(leaseLog)
		bubble(t, setup{Engine: fdengine.Options{Leaser: l, MaxHold: maxHold, IdleRelease: 30 * time.Second}}, func(t *testing.T, r *rig) {
			l.Leaser = r.leaser
			r.leaser.OnPut = func(c *pool.Conn) { c.ExpireBy(time.Now()) }
			require.NoError(t, r.Ping(bg))
			pass(time.Minute)

			for _, step := range []struct {
				wait     time.Duration
				sessions uint64
			}{{0, 2}, {want - 1, 2}, {1, 3}} {
				pass(step.wait)
				require.NoError(t, r.Ping(bg))
				require.Equal(t, step.sessions, r.Stats().Sessions)
			}
		})
	}
}

// tardyLeaser is a Leaser that returns each connection a minute late, whatever its context says.
type tardyLeaser struct{ *scripted.Leaser }

func (l *tardyLeaser) Lease(ctx context.Context) (*pool.Conn, error) {
	defer time.Sleep(time.Minute)
	return l.Leaser.Lease(ctx)
}

func TestLateLeaseIsUsed(t *testing.T) {
	l := new(tardyLeaser)
	bubble(t, setup{Engine: fdengine.Options{Leaser: l}}, func(t *testing.T, r *rig) {
		l.Leaser = r.leaser
		failsAs(t, r.Ping(bg), carry.NotSent, fdengine.ErrUnavailable)
		pass(time.Minute)
		require.NoError(t, r.Ping(bg))
		require.Equal(t, 1, r.net.Dials())
	})
}

// A lease that times out after MaxOutage is reported as the server's silence. Other errors stay as they are.
func TestOnlyALongTimeoutIsCalledSilence(t *testing.T) {
	for name, c := range map[string]struct {
		maxOutage, takes time.Duration
		err              error
		silence          bool
	}{
		"long timeout":      {time.Second, 2 * time.Second, context.DeadlineExceeded, true},
		"short timeout":     {time.Second, 500 * ms, context.DeadlineExceeded, false},
		"no MaxOutage":      {-1, time.Minute, context.DeadlineExceeded, false},
		"other error":       {time.Second, 2 * time.Second, errDown, false},
		"after the context": {time.Second, time.Minute, errDown, true},
	} {
		t.Run(name, func(t *testing.T) {
			seen := new(events)
			bubble(t, setup{Engine: fdengine.Options{MaxOutage: c.maxOutage, Observer: seen}}, func(t *testing.T, r *rig) {
				r.leaser.OnLease = func(int) error {
					time.Sleep(c.takes)
					return c.err
				}
				require.Error(t, r.Do(bg, failFastEcho("a")))
				pass(c.takes)

				err := seen.of(fdengine.EventLeaseFailed)[0].Err
				require.ErrorIs(t, err, c.err)
				require.Equal(t, c.silence, strings.Contains(err.Error(), "nothing was heard"), "%v", err)
			})
		})
	}
}

// wrapFirstConn returns a setup.Wrap function that applies wrap to the first connection only.
func wrapFirstConn(wrap func(net.Conn) net.Conn) func(net.Conn) net.Conn {
	var wrapped atomic.Bool
	return func(c net.Conn) net.Conn {
		if wrapped.Swap(true) {
			return c
		}
		return wrap(c)
	}
}

// exitsInDeadline is a connection that calls Goexit when it is given a write deadline.
type exitsInDeadline struct{ net.Conn }

func (exitsInDeadline) SetWriteDeadline(time.Time) error {
	runtime.Goexit()
	return nil
}

// A Goexit on the writer outside of Write costs the connection, not the engine (P11).
func TestGoexitInAWriteDeadlineCutsTheConn(t *testing.T) {
	wrap := wrapFirstConn(func(c net.Conn) net.Conn { return exitsInDeadline{c} })
	bubble(t, setup{Wrap: wrap}, func(t *testing.T, r *rig) {
		require.NoError(t, r.Do(bg, scripted.Echo("a")))
		s := r.Stats()
		require.Equal(t, []uint64{1, 1}, []uint64{s.Cuts, s.Panics})
	})
}

// PingEvery and IdleRelease count from the start of a session that has had no command.
func TestUnusedConnIsIdleFromItsStart(t *testing.T) {
	o := fdengine.Options{PingEvery: 20 * time.Second, IdleRelease: 30 * time.Second}
	bubble(t, setup{NoStart: true, Engine: o}, func(t *testing.T, r *rig) {
		require.Error(t, r.Do(bg, failFastEcho("a")))
		pass(time.Hour)
		r.listen()
		require.Error(t, r.Do(bg, failFastEcho("dials")))

		pass(19 * time.Second)
		require.Zero(t, r.Stats().Sent)
		pass(10 * time.Second)
		require.EqualValues(t, 1, r.Stats().Sent)
		require.Zero(t, r.leaser.Counts().Puts)
		pass(time.Second)
		require.Equal(t, 1, r.leaser.Counts().Puts)
	})
}

// The wait for the last replies of a retired connection ends, although no other timeout is pending.
func TestDrainEndsWithoutOtherTimeouts(t *testing.T) {
	server := firstSends(map[string]scripted.Action{"a": scripted.Refuse("READONLY"), "b": scripted.Stall()})
	bubble(t, setup{Server: server, Engine: fdengine.Options{ReadTimeout: -1, PingEvery: -1}}, func(t *testing.T, r *rig) {
		require.NoError(t, r.Ping(bg))
		pass(time.Minute)
		within(t, 6*time.Second, func() { require.NoError(t, r.DoBatch(bg, replayEchoes("a b"), nil)) })
	})
}

// returnsLate is a connection whose Write returns a second after it has passed the bytes on.
type returnsLate struct{ net.Conn }

func (c returnsLate) Write(p []byte) (int, error) {
	defer time.Sleep(time.Second)
	return c.Conn.Write(p)
}

// If a connection is retired during a write, the wait for its last replies ends too. It counts from
// the end of that write.
func TestDrainEndsWhenRetiredDuringAWrite(t *testing.T) {
	wrap := wrapFirstConn(func(c net.Conn) net.Conn { return returnsLate{c} })
	server := firstSends(map[string]scripted.Action{"a": scripted.Refuse("READONLY"), "b": scripted.Stall()})
	o := fdengine.Options{ReadTimeout: -1, WriteTimeout: -1, PingEvery: -1}
	bubble(t, setup{Server: server, Wrap: wrap, Engine: o}, func(t *testing.T, r *rig) {
		require.NoError(t, r.Ping(bg))
		pass(time.Minute)

		result := make(chan error, 1)
		go func() { result <- r.DoBatch(bg, replayEchoes("a b"), nil) }()
		pass(5500 * time.Millisecond)
		require.Empty(t, result)
		pass(time.Second)
		require.Len(t, result, 1)
		require.NoError(t, <-result)
	})
}

// panicsInClose is a connection that stays open.
type panicsInClose struct{ net.Conn }

func (panicsInClose) Close() error { panic("Close") }

// The engine replaces a connection that has timed out, even if that cannot be closed (P11).
func TestConnThatCannotBeClosedIsReplaced(t *testing.T) {
	wrap := wrapFirstConn(func(c net.Conn) net.Conn { return panicsInClose{c} })
	server := firstSends(map[string]scripted.Action{"a": scripted.Stall()})
	bubble(t, setup{Server: server, Wrap: wrap}, func(t *testing.T, r *rig) {
		require.NoError(t, r.Ping(bg))
		result := r.later(bg, scripted.ReplayEcho("a"))
		pass(6 * time.Second)
		require.Len(t, result, 1)
		require.NoError(t, <-result)
	})
}

// acceptsDeadlines is a connection whose SetDeadline succeeds even after Close.
type acceptsDeadlines struct{ net.Conn }

func (c acceptsDeadlines) SetDeadline(t time.Time) error {
	_ = c.Conn.SetDeadline(t)
	return nil
}

// A retired or cut connection goes to Remove, even if it does not show that it is closed (P7).
func TestPoisonedConnIsNeverPut(t *testing.T) {
	for _, action := range []scripted.Action{scripted.Refuse("READONLY"), scripted.DropAfter()} {
		server := firstSends(map[string]scripted.Action{"a": action})
		bubble(t, setup{Server: server, Wrap: func(c net.Conn) net.Conn { return acceptsDeadlines{c} }}, func(t *testing.T, r *rig) {
			require.NoError(t, r.Do(bg, scripted.ReplayEcho("a")))
			require.Zero(t, r.leaser.Counts().Puts)
		})
	}
}

// takesNothingBack is a Leaser whose Put and Remove panic.
type takesNothingBack struct{ leaseLog }

func (*takesNothingBack) Put(*pool.Conn)           { panic("Put") }
func (*takesNothingBack) Remove(*pool.Conn, error) { panic("Remove") }

// The engine itself closes a connection that the Leaser fails to take back (P11).
func TestConnThatNobodyTakesIsClosed(t *testing.T) {
	l := new(takesNothingBack)
	bubble(t, setup{Engine: fdengine.Options{Leaser: l}}, func(t *testing.T, r *rig) {
		l.Leaser = r.leaser
		require.NoError(t, r.Ping(bg))
		_, err := r.Shutdown(bg)
		require.NoError(t, err)

		require.True(t, r.conn(0).Closed())
		r.leaser.Remove(l.first.Load(), nil)
	})
}
