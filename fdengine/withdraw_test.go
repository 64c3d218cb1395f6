package fdengine_test

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/carry"
	"github.com/fdengine/fullduplex/fdengine"
	"github.com/fdengine/fullduplex/internal/testrig/scripted"
)

func TestWithdrawFailsOneCommandWithItsFate(t *testing.T) {
	bubble(t, setup{NoStart: true}, func(t *testing.T, r *rig) {
		o, cmds := &outcomes{}, echoes("c", 3, carry.Replay)
		submitAll(t, r, o, cmds[:2]...)
		r.Withdraw(cmds[0])
		r.listen()
		pass(time.Second)
		r.server.FreezeReplies(true)
		submitAll(t, r, o, cmds[2])
		pass(time.Second)
		r.Withdraw(cmds[2])
		r.server.FreezeReplies(false)
		pass(time.Second)
		failed(t, o, cmds[0], carry.NotSent, context.Canceled)
		failed(t, o, cmds[2], carry.MaybeExecuted, context.Canceled)
		ok(t, o, cmds[1])
		require.Equal(t, tokens(cmds[1:]), r.server.Order())
	})
}

func TestWithdrawInFlightStopsItsStream(t *testing.T) {
	s := script{"a": always(scripted.Delay(time.Second))}
	bubble(t, setup{Server: s.options(), Engine: fdengine.Options{Window: 1}}, func(t *testing.T, r *rig) {
		o := &outcomes{}
		a := scripted.Echo("a")
		queued := scripted.Echo("queued")
		submitAll(t, r.Stream(), o, a, queued)
		pass(100 * time.Millisecond)
		r.Withdraw(a)
		pass(2 * time.Second)

		failed(t, o, a, carry.MaybeExecuted, context.Canceled)
		failed(t, o, queued, carry.NotSent, fdengine.ErrStreamBroken)
		require.Equal(t, []string{"a"}, r.server.Order())
	})
}

// A command is not sent again after Withdraw, even if the reader was delivering its batch then.
func TestWithdrawDuringDelivery(t *testing.T) {
	for name, tc := range map[string]struct {
		action scripted.Action
		fate   carry.Fate
	}{
		"lost":       {scripted.DropAfter(), carry.MaybeExecuted},
		"unanswered": {scripted.Stall(), carry.MaybeExecuted},
		"refused":    {scripted.Refuse("TRYAGAIN"), carry.NotSent},
		"retired":    {scripted.Refuse("READONLY"), carry.NotSent},
		"redirected": {scripted.Refuse("MOVED 7 b:1"), carry.NotSent},
	} {
		t.Run(name, func(t *testing.T) {
			s := setup{Server: script{"b": first(1, tc.action)}.options(), NoStart: true}
			if tc.fate == carry.NotSent { // the refusal arrives in the same read as the first reply
				s.Server = script{"a": always(scripted.Action{NoReply: true}), "b": first(1, scripted.Reply("$1\r\na\r\n-"+tc.action.Refuse+"\r\n"))}.options()
			}
			twoEngines(t, s, setup{}, func(t *testing.T, p *pair) {
				o := &outcomes{}
				a := scripted.ReplayEcho("a")
				b := scripted.ReplayEcho("b")
				a.OnDecode = func(fdengine.Reply) { p.a.Withdraw(b) }
				submitAll(t, p.a, o, a, b)
				synctest.Wait() // the first dial fails, so both commands go in one batch
				p.a.listen()
				pass(2 * time.Second)
				ok(t, o, a)
				failed(t, o, b, tc.fate, context.Canceled)
				require.Equal(t, []string{"a", "b"}, p.a.server.ConnTokens(0))
				for i := 1; i < p.a.server.Conns(); i++ {
					require.Empty(t, p.a.server.ConnTokens(i))
				}
				require.Zero(t, p.b.server.Conns())
			})
		})
	}
}

func TestWithdrawMakesRoomAtOnce(t *testing.T) {
	bubble(t, setup{Engine: fdengine.Options{Window: 1, Queue: 1}, NoStart: true}, func(t *testing.T, r *rig) {
		cmds := echoes("c", 3, carry.NoRetry)
		submitAll(t, r, &outcomes{}, cmds[:2]...)
		r.Withdraw(cmds[1])
		require.NoError(t, r.TrySubmit(cmds[2], &outcomes{}))
	})
}
