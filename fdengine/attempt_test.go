package fdengine_test

import (
	"bytes"
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/carry"
	"github.com/fdengine/fullduplex/fdengine"
	"github.com/fdengine/fullduplex/internal/attempt"
	"github.com/fdengine/fullduplex/internal/testrig/memnet"
	"github.com/fdengine/fullduplex/internal/testrig/scripted"
	"github.com/fdengine/fullduplex/panics"
)

func continued(s attempt.State) *attempt.Context { return &attempt.Context{Context: bg, State: s} }

var asking = attempt.Prefix{Requests: scripted.AppendRequest(nil, "ECHO", "prefix"), Frames: 1}

// Of a command's Timeout, that of its continued call and the deadline of Submit's context, the earliest
// applies.
func TestEarliestTimeLimitApplies(t *testing.T) {
	const none, short, long = 0, 100 * ms, time.Second
	for _, c := range []struct{ spec, call, ctx time.Duration }{
		{short, none, none}, {none, short, none}, {none, none, short},
		{short, long, none}, {long, short, none}, {short, none, long}, {long, none, short}, {-1, short, none},
	} {
		bubble(t, setup{NoStart: true}, func(t *testing.T, r *rig) {
			ctx := continued(attempt.State{Timeout: c.call})
			if c.ctx != none {
				ctx.Context = contextFor(t, c.ctx)
			}
			done := &outcomes{}
			cmd := &scripted.Cmd{Token: "c", Traits: fdengine.Spec{Timeout: c.spec}}
			require.NoError(t, r.Submit(ctx, cmd, done))

			pass(short - ms)
			require.Zero(t, done.count(), "%+v", c)
			pass(7 * ms)
			failed(t, done, cmd, carry.NotSent, fdengine.ErrTimeout)
		})
	}
}

// A continued call is not sent once its time is up.
func TestContinuedCallWithoutTimeIsNotSent(t *testing.T) {
	bubble(t, setup{}, func(t *testing.T, r *rig) {
		require.NoError(t, r.Ping(bg))
		pass(time.Minute)
		late := attempt.State{Began: time.Now().Add(-time.Second), Timeout: time.Second - 1}
		failsAs(t, r.Do(continued(late), scripted.Echo("late")), carry.NotSent, fdengine.ErrTimeout)

		errs := sendEncodedAs(r, &attempt.Pipeline{Context: bg, State: late}, preEncode(echoes("late", 3, carry.NoRetry), false))
		for _, err := range errs {
			failsAs(t, err, carry.NotSent, fdengine.ErrTimeout)
		}
		require.Empty(t, r.server.Order())
		require.EqualValues(t, 4, r.Stats().Rejected)
	})
}

// FailFast applies if either the command or its continued call sets it.
func TestContinuedCallFailsFast(t *testing.T) {
	bubble(t, setup{NoStart: true}, func(t *testing.T, r *rig) {
		within(t, time.Second, func() {
			failsAs(t, r.Do(continued(attempt.State{FailFast: true}), scripted.Echo("a")), carry.NotSent, fdengine.ErrUnavailable)
			own := &scripted.Cmd{Token: "b", Traits: fdengine.Spec{FailFast: true}}
			failsAs(t, r.Do(continued(attempt.State{}), own), carry.NotSent, fdengine.ErrUnavailable)
		})
	})
}

// Each command of a continued call follows its prefix, and learns of the earlier sends.
func TestContinuedCallSendsItsPrefixAndCountsItsSends(t *testing.T) {
	bubble(t, setup{}, func(t *testing.T, r *rig) {
		cmds := echoes("c", 2, carry.NoRetry)
		require.NoError(t, r.DoBatch(continued(attempt.State{Prefix: asking}), commands(cmds), nil))
		require.Equal(t, []string{"prefix", "c0", "prefix", "c1"}, r.server.Order())
		require.Equal(t, "$2\r\nc1\r\n", cmds[1].Raw)

		require.NoError(t, r.DoBatch(continued(attempt.State{History: attempt.History{Sends: 2, Maybe: true}}), commands(cmds), nil))
		for _, c := range cmds {
			require.Equal(t, 3, c.Sends)
			require.True(t, c.Maybe)
		}
	})
}

// twoForms is an attempt.Fallback. Its first form is the token "short". Its second is the opaque pair
// of the tokens "loading" and "long", in which only "loading" is harmless.
type twoForms struct {
	scripted.Cmd
	onFallback func() // may be nil
}

var loadRequest = scripted.AppendRequest(nil, "ECHO", "loading")

func newTwoForms() *twoForms { return &twoForms{Cmd: *scripted.Echo("short")} }

func (c *twoForms) Fallback(request []byte) []byte {
	if c.onFallback != nil {
		c.onFallback()
	}
	if !bytes.Equal(request, scripted.AppendRequest(nil, "ECHO", "short")) {
		return nil
	}

	c.Traits = fdengine.Spec{Class: c.Traits.Class, Frames: 2, Opaque: true}
	return scripted.AppendRequest(bytes.Clone(loadRequest), "ECHO", "long")
}

func (c *twoForms) Preamble(request []byte) int {
	if c.Traits.Frames == 2 {
		return len(loadRequest)
	}
	return len(request) - 1
}

// The second form of a refused command is sent at once, behind the same prefix, and gets its own replies.
func TestFallbackReplacesARefusedRequest(t *testing.T) {
	for want, prefix := range map[string]attempt.Prefix{"loading long": {}, "prefix prefix loading long": asking} {
		bubble(t, setup{Server: script{"short": always(scripted.Refuse("BUSY"))}.options()}, func(t *testing.T, r *rig) {
			cmd := newTwoForms()
			cmd.OnDecode = func(reply fdengine.Reply) { assert.Equal(t, "$7\r\nloading\r\n$4\r\nlong\r\n", string(reply.Frame)) }
			cmd.Traits.Class = carry.Replay
			require.Zero(t, took(func() { require.NoError(t, r.Do(continued(attempt.State{Prefix: prefix}), cmd)) }))
			require.Equal(t, strings.Fields(want), r.server.Order())
		})
	}
}

// The Spec and the Preamble of the second form decide whether it is sent again.
func TestFallbackHasItsOwnSpecAndPreamble(t *testing.T) {
	busy := first(1, scripted.Refuse("BUSY"))
	bubble(t, setup{Server: script{"short": busy, "loading": busy, "long": busy}.options()}, func(t *testing.T, r *rig) {
		cmd := newTwoForms()
		require.NoError(t, r.Do(bg, cmd))
		require.Equal(t, "-BUSY\r\n-BUSY\r\n", cmd.Raw)
		require.Empty(t, r.server.Order(), "the refusal of an opaque command proves nothing")
	})

	for written, want := range map[int]error{len(loadRequest): nil, len(loadRequest) + 1: fdengine.ErrMaybeExecuted} {
		bubble(t, setup{Server: script{"short": busy}.options()}, func(t *testing.T, r *rig) {
			cmd := newTwoForms()
			cmd.onFallback = func() { r.conn(0).Out().CutAfter(int64(written), memnet.Cut{Drop: true}) }
			require.ErrorIs(t, r.Do(bg, cmd), want)
		})
	}
}

// Without a second form the same request is sent again, also from the middle of a batch.
func TestFallbackIsAskedInABatch(t *testing.T) {
	bubble(t, setup{Server: script{"short": always(scripted.Refuse("BUSY")), "other": first(1, scripted.Refuse("BUSY"))}.options()}, func(t *testing.T, r *rig) {
		other := newTwoForms()
		other.Token = "other"
		require.NoError(t, errors.Join(sendByBatch(r, []fdengine.Command{scripted.Echo("a"), newTwoForms(), other})...))
		require.Equal(t, []string{"a", "loading", "long", "other"}, r.server.Order())
	})
}

func TestPanicInFallbackFailsOneCommand(t *testing.T) {
	bubble(t, setup{Server: script{"short": always(scripted.Refuse("BUSY"))}.options()}, func(t *testing.T, r *rig) {
		cmd := newTwoForms()
		cmd.onFallback = func() { panic("bug") }
		var p *panics.Error
		require.ErrorAs(t, r.Do(bg, cmd), &p)
		require.Equal(t, "Fallback", p.Boundary)
		require.NoError(t, r.Ping(bg))
	})
}
