package fdengine_test

import (
	"context"
	"errors"
	"log/slog"
	"runtime"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/carry"
	"github.com/fdengine/fullduplex/fdengine"
	"github.com/fdengine/fullduplex/internal/testrig/scripted"
	"github.com/fdengine/fullduplex/pool"
)

// crashModes lists the ways in which user code can exit without returning.
var crashModes = map[string]func(){
	"panic":     func() { panic("boom") },
	"nil panic": func() { panic(nil) },
	"goexit":    func() { runtime.Goexit() },
}

// forEachCrash runs f in a subtest for each of crashModes. Calling crash panics or calls Goexit.
func forEachCrash(t *testing.T, f func(t *testing.T, crash func())) {
	for name, crash := range crashModes {
		t.Run(name, func(t *testing.T) { f(t, crash) })
	}
}

func TestCompletionCrashKeepsOutcomes(t *testing.T) {
	forEachCrash(t, func(t *testing.T, crash func()) {
		bubble(t, setup{}, func(t *testing.T, r *rig) {
			cs := echoes("c", 20, carry.NoRetry)
			o := &outcomes{then: func(cmd fdengine.Command, _ error) {
				if n := cmd.(*scripted.Cmd).Token; n == "c3" || n == "c4" || n == "c19" {
					crash()
				}
			}}
			submitAll(t, r, o, cs...)
			pass(time.Second)
			ok(t, o, cs...)
			require.Equal(t, 1, r.server.Conns(), "the connection lives")
			require.Equal(t, uint64(3), r.Stats().Panics)
			require.NoError(t, r.Do(bg, scripted.Echo("after")))
			require.Equal(t, 1, r.server.Conns())
		})
	})
}

func TestCompletionCrashAfterCutIsContained(t *testing.T) {
	forEachCrash(t, func(t *testing.T, crash func()) {
		bubble(t, setup{Server: script{"n1": always(scripted.DropAfter())}.options()}, func(t *testing.T, r *rig) {
			o := &outcomes{then: func(cmd fdengine.Command, err error) {
				if err != nil {
					crash()
				}
			}}
			cs := echoes("n", 4, carry.NoRetry)
			p := scripted.ReplayEcho("p")
			r.together(func() {
				submitAll(t, r, o, cs...)
				submitAll(t, r, o, p)
			})
			pass(3 * time.Second)
			ok(t, o, cs[0], p)
			for _, c := range cs[1:] {
				failed(t, o, c, carry.MaybeExecuted, fdengine.ErrMaybeExecuted)
			}
			require.Equal(t, 2, r.server.Executions("p")+r.server.Executions("n1"))
			require.Equal(t, uint64(3), r.Stats().Panics)
		})
	})
}

func TestObserverCrashIsContained(t *testing.T) {
	kinds := map[string]fdengine.EventKind{
		"completed": fdengine.EventCompleted, "wrote": fdengine.EventWrote, "retried": fdengine.EventRetried,
		"start": fdengine.EventSessionStart, "end": fdengine.EventSessionEnd, "lease": fdengine.EventLeaseFailed,
	}
	for name, kind := range kinds {
		t.Run(name, func(t *testing.T) {
			forEachCrash(t, func(t *testing.T, crash func()) {
				notified := 0
				obs := &events{}
				obs.then = func(ev fdengine.Event) {
					if ev.Kind == kind {
						obs.mu.Lock()
						notified++
						obs.mu.Unlock()
						crash()
					}
				}
				s := script{
					"d": first(1, scripted.DropAfter()),
					"l": first(2, scripted.Refuse("LOADING")),
				}
				bubble(t, setup{Server: s.options(), Engine: fdengine.Options{Observer: obs}}, func(t *testing.T, r *rig) {
					r.leaser.OnLease = func(n int) error {
						if n == 1 {
							return errors.New("no")
						}
						return nil
					}
					o := &outcomes{}
					cs := []*scripted.Cmd{scripted.ReplayEcho("a"), scripted.ReplayEcho("d"), scripted.ReplayEcho("l"), scripted.ReplayEcho("z")}
					for _, c := range cs {
						c.Traits.Budget = 100
					}
					submitAll(t, r, o, cs...)
					pass(20 * time.Second)
					ok(t, o, cs...)
					require.Positive(t, notified)
				})
			})
		})
	}
}

// A panic in OnPush is recovered. A Goexit terminates the reader and cuts the connection, but the
// engine keeps working.
func TestOnPushCrashIsContained(t *testing.T) {
	forEachCrash(t, func(t *testing.T, crash func()) {
		s := script{"a": always(scripted.Action{PushBefore: scripted.PushFrame("x"), PushAfter: scripted.PushFrame("y")})}
		bubble(t, setup{Server: s.options(), Engine: fdengine.Options{OnPush: func([]byte) { crash() }}}, func(t *testing.T, r *rig) {
			oc := &outcomes{}
			a, b := scripted.ReplayEcho("a"), scripted.ReplayEcho("b")
			a.Traits.Budget, b.Traits.Budget = 9, 9
			r.together(func() { submitAll(t, r, oc, a, b) })
			pass(time.Second)
			require.NotZero(t, r.Stats().Panics)
			require.NoError(t, r.Do(bg, scripted.Echo("after")))
		})
	})
}

// logHook is a slog.Handler that passes each record to the function then.
type logHook struct{ then func(slog.Record) }

func (l *logHook) Enabled(context.Context, slog.Level) bool { return true }

func (l *logHook) Handle(_ context.Context, r slog.Record) error {
	l.then(r)
	return nil
}

func (l *logHook) WithAttrs([]slog.Attr) slog.Handler { return l }

func (l *logHook) WithGroup(string) slog.Handler { return l }

func TestLoggerCrashIsContained(t *testing.T) {
	forEachCrash(t, func(t *testing.T, crash func()) {
		var mu sync.Mutex
		messages := map[string]int{}
		logger := pool.NewLogger(slog.New(&logHook{then: func(r slog.Record) {
			mu.Lock()
			messages[r.Message]++
			mu.Unlock()
			crash()
		}}))
		s := script{"d": first(1, scripted.DropAfter())}
		bubble(t, setup{Server: s.options(), Engine: fdengine.Options{Logger: logger}}, func(t *testing.T, r *rig) {
			began := time.Now()
			r.leaser.OnLease = func(int) error {
				if time.Since(began) < 2*time.Second {
					return errors.New("down")
				}
				return nil
			}
			o := &outcomes{then: func(cmd fdengine.Command, _ error) {
				if cmd.(*scripted.Cmd).Token == "c" {
					panic("boom")
				}
			}}
			d := scripted.ReplayEcho("d")
			c := scripted.Echo("c")
			p := scripted.Echo("p")
			p.DecodePanic = "boom"
			submitAll(t, r, o, d)
			pass(4 * time.Second)
			submitAll(t, r, o, c, p)
			pass(2 * time.Second)
			ok(t, o, d, c)
			failed(t, o, p, carry.Answered)
			require.Positive(t, messages["no answer from the server"])
			require.Positive(t, messages["user code failed"])
			require.NoError(t, r.Do(bg, scripted.Echo("after")))
		})
	})
}

// The engine must not hold its lock while it calls user code, or a hook that calls Stats would
// deadlock.
func TestHooksRunWithoutEngineLock(t *testing.T) {
	var r *rig
	var mu sync.Mutex
	seen := map[string]bool{}
	trace := func(where string) {
		r.Engine.Stats()
		mu.Lock()
		defer mu.Unlock()
		seen[where] = true
	}
	l := &tracingLeaser{trace: trace}
	o := setup{
		Server: script{
			"d": first(1, scripted.DropAfter()), "e": always(scripted.Refuse("ERR no")), "m": always(scripted.Refuse("MOVED 1 b:1")),
			"p": always(scripted.Action{PushBefore: scripted.PushFrame("x")}),
		}.options(),
		Engine: fdengine.Options{
			Leaser: l, Rerouter: l, Protocol: hookedProtocol(func() { trace("Next") }, func() { trace("Verdict") }), IdleRelease: 30 * time.Second,
			Observer: &events{then: func(fdengine.Event) { trace("Observe") }}, Logger: pool.NewLogger(slog.New(&logHook{then: func(slog.Record) { trace("Logger") }})),
			Gate:   func(context.Context, fdengine.Command) error { trace("Gate"); return nil },
			OnPush: func([]byte) { trace("OnPush") }, Ping: func() fdengine.Command { trace("Ping"); return scripted.Ping() },
		},
	}
	bubble(t, o, func(t *testing.T, rr *rig) {
		r, l.Leaser = rr, rr.leaser
		o := &outcomes{then: func(fdengine.Command, error) { trace("Complete") }}
		for _, token := range []string{"a", "e", "m", "p", "d"} {
			c := scripted.ReplayEcho(token)
			c.OnDecode = func(fdengine.Reply) { trace("DecodeReply") }
			c.Traits.Timeout = time.Second // the Rerouter finds no engine for "m"
			submitAll(t, r, o, c)
			pass(2 * time.Second)
		}
		require.Equal(t, 5, o.count())
		require.NoError(t, r.Ping(bg))
		pass(40 * time.Second)
		r.leaser.OnLease = func(int) error { return errDown }
		submitAll(t, r, o, scripted.Echo("a"))
		pass(4 * time.Second)
	})
	for _, where := range []string{"Lease", "Put", "Remove", "Reroute", "Next", "Verdict", "Observe", "Logger", "Gate", "OnPush", "Ping", "Complete", "DecodeReply"} {
		require.True(t, seen[where], "%s was not called: %v", where, seen)
	}
}

// tracingLeaser is a Leaser and Rerouter that calls trace with the name of each method called.
type tracingLeaser struct {
	pool.Leaser
	trace func(where string)
}

func (a *tracingLeaser) Lease(ctx context.Context) (*pool.Conn, error) {
	a.trace("Lease")
	return a.Leaser.Lease(ctx)
}
func (a *tracingLeaser) Put(c *pool.Conn)               { a.trace("Put"); a.Leaser.Put(c) }
func (a *tracingLeaser) Remove(c *pool.Conn, why error) { a.trace("Remove"); a.Leaser.Remove(c, why) }
func (a *tracingLeaser) Reroute(fdengine.Hint) *fdengine.Engine {
	a.trace("Reroute")
	return nil
}
