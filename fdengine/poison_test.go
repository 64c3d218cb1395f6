package fdengine_test

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/carry"
	"github.com/fdengine/fullduplex/fdengine"
	"github.com/fdengine/fullduplex/internal/testrig/memnet"
	"github.com/fdengine/fullduplex/internal/testrig/scripted"
)

func TestPoisonCommandSparesOtherBudgets(t *testing.T) {
	s := script{"poison": always(scripted.DropAfter())}
	bubble(t, setup{Server: s.options()}, func(t *testing.T, r *rig) {
		o := &outcomes{}
		poison := scripted.ReplayEcho("poison")
		cs := echoes("c", 20, carry.Replay)
		r.leaser.OnLease = func(int) error { time.Sleep(10 * time.Millisecond); return nil }
		submitAll(t, r, o, poison)
		submitAll(t, r, o, cs...)
		pass(20 * time.Second)
		failed(t, o, poison, carry.MaybeExecuted, fdengine.ErrPoisoned, fdengine.ErrBudget)
		ok(t, o, cs...)
		for _, c := range cs {
			require.LessOrEqual(t, c.Sends, 2, "charged for the first death only")
		}
		for i := 1; i <= 3; i++ {
			require.Equal(t, []string{"poison"}, r.server.ConnTokens(i), "connection %d carries it alone", i)
		}
		require.Equal(t, 4, r.server.Executions("poison"))
	})
}

func TestCommandQueuedAfterPoisonIsSentOnce(t *testing.T) {
	s := script{"a": always(scripted.DropAfter())}
	bubble(t, setup{Server: s.options()}, func(t *testing.T, r *rig) {
		o := &outcomes{}
		a, b := scripted.ReplayEcho("a"), scripted.Echo("b")
		submitted := false
		r.leaser.OnLease = func(n int) error {
			if n == 4 && !submitted {
				submitted = true
				require.NoError(t, r.Submit(bg, b, o))
			}
			return nil
		}
		submitAll(t, r, o, a)
		pass(20 * time.Second)
		failed(t, o, a, carry.MaybeExecuted, fdengine.ErrPoisoned)
		require.Equal(t, 4, r.server.Executions("a"))
		ok(t, o, b)
		require.Equal(t, 1, b.Sends)
		require.Equal(t, []string{"b"}, r.server.ConnTokens(4))
	})
}

func TestResetDuringHandshakeSpendsNoBudget(t *testing.T) {
	resets := 0
	dial := func(n int, c, s *memnet.Conn) error {
		if n > 1 && n < 9 {
			resets++
			s.Reset()
		}
		return nil
	}
	bubble(t, setup{OnDial: dial, Server: script{"a": first(1, scripted.DropAfter())}.options()}, func(t *testing.T, r *rig) {
		a := scripted.ReplayEcho("a")
		a.Traits.Budget = 1
		b := r.later(bg, scripted.Echo("b"))
		require.NoError(t, <-b)
		require.NoError(t, r.Do(bg, a))
		require.Equal(t, 7, resets)
		require.Equal(t, 2, a.Sends)
	})
}

func TestOtherRepliesDoNotRefillBudget(t *testing.T) {
	s := script{"a": always(scripted.Action{}), "b": first(1, scripted.DropAfter()), "c": always(scripted.DropAfter())}
	bubble(t, setup{Server: s.options(), Engine: fdengine.Options{Budget: 1}}, func(t *testing.T, r *rig) {
		o := &outcomes{}
		a := scripted.ReplayEcho("a")
		b := scripted.ReplayEcho("b")
		c := scripted.ReplayEcho("c")
		r.together(func() { submitAll(t, r, o, a, b, c) })
		pass(3 * time.Second)
		ok(t, o, a, b)
		failed(t, o, c, carry.MaybeExecuted, fdengine.ErrBudget)
		require.Equal(t, 2, r.server.Conns(), "not sent on a third connection")
	})
}

// A command that crashes the server must be isolated wherever it is in the pipeline. The crash also
// loses the replies to earlier commands, which must not exhaust their budgets.
func TestPoisonIsIsolatedAtAnyPosition(t *testing.T) {
	for _, budget := range []int{1, 2, 3} {
		for _, at := range []int{0, 5, 49} {
			s := scripted.Options{Script: func(c *scripted.ServerConn, req scripted.Request) scripted.Action {
				if req.Token() == "killer" {
					c.Close()
				}
				return scripted.Action{}
			}}
			bubble(t, setup{Server: s, Engine: fdengine.Options{Budget: budget}}, func(t *testing.T, r *rig) {
				o, cs := &outcomes{}, echoes("c", 50, carry.Replay)
				cs[at].Token = "killer"
				r.together(func() { submitAll(t, r, o, cs...) })
				pass(time.Minute)
				failed(t, o, cs[at], carry.MaybeExecuted, fdengine.ErrPoisoned, fdengine.ErrBudget)
				ok(t, o, cs[:at]...)
				ok(t, o, cs[at+1:]...)
			})
		}
	}
}

// If the server closes connections that have too many pending requests, as with an output buffer
// limit, the engine must retry in smaller batches.
func TestReplayShrinksBatchToServerLimit(t *testing.T) {
	for _, budget := range []int{1, 2, 3} {
		for _, most := range []int{1, 4, 30} {
			s := scripted.Options{Script: func(c *scripted.ServerConn, req scripted.Request) scripted.Action {
				if len(c.Server().Requests(c.Index()))-req.Seq > most {
					c.Close()
				}
				return scripted.Action{}
			}}
			bubble(t, setup{Server: s, Engine: fdengine.Options{Budget: budget}}, func(t *testing.T, r *rig) {
				o, cs := &outcomes{}, echoes("c", 64, carry.Replay)
				r.together(func() { submitAll(t, r, o, cs...) })
				pass(time.Minute)
				ok(t, o, cs...)
				require.Equal(t, tokens(cs), firstExecutions(r.server.Order(), "c"))
				require.Less(t, r.server.Conns(), 12, "it learns how many")
			})
		}
	}
}

// After a cut, batches start at one command and double. A command on its last attempt is sent alone, and
// the batches behind it start over.
func TestLastAttemptIsSentAlone(t *testing.T) {
	observer := &events{}
	bubble(t, setup{Engine: fdengine.Options{Observer: observer}}, func(t *testing.T, r *rig) {
		require.NoError(t, r.Ping(bg))
		synctest.Wait()
		loseReplies(r)
		cmds := echoes("c", 11, carry.Replay)
		cmds[4].Traits.Budget = 1
		submitAll(t, r, &outcomes{}, cmds...)
		synctest.Wait()
		before := len(observer.of(fdengine.EventWrote))

		pass(time.Second)
		var batches []int
		for _, ev := range observer.of(fdengine.EventWrote)[before:] {
			batches = append(batches, ev.Commands)
		}
		require.Equal(t, []int{1, 2, 1, 1, 2, 4}, batches)
	})
}

// Once the batches have grown beyond the window, a command no longer waits for earlier replies.
func TestSlowStartEnds(t *testing.T) {
	o := setup{Server: script{"lost": first(1, scripted.DropAfter())}.options(), Engine: fdengine.Options{Window: 4}}
	bubble(t, o, func(t *testing.T, r *rig) {
		for range 3 {
			require.NoError(t, r.Do(bg, scripted.ReplayEcho("lost")))
		}
		r.together(func() {
			submitSingly(t, r, 2)
			require.Equal(t, 2, r.Stats().InFlightCommands)
		})
	})
}
