package fdengine_test

import (
	"fmt"
	"math"
	"os"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/carry"
	"github.com/fdengine/fullduplex/fdengine"
	"github.com/fdengine/fullduplex/internal/testrig/memnet"
	"github.com/fdengine/fullduplex/internal/testrig/scripted"
)

// twoRequests returns one command of two requests, with the tokens "first" and "second".
func twoRequests(spec fdengine.Spec) *scripted.Cmd {
	spec.Frames = 2
	return &scripted.Cmd{Token: "second", Prefix: [][]string{{"ECHO", "first"}}, Traits: spec}
}

// withPreamble is a command that declares that its first n bytes have no effect.
type withPreamble struct {
	*scripted.Cmd
	n int
}

func (c withPreamble) Preamble([]byte) int { return c.n }

func encodedLen(c scripted.Cmd) int {
	request, _ := c.AppendRequest(nil)
	return len(request)
}

// cutAfter runs cmd on a connection that fails after accepting the first n bytes of the request.
func cutAfter(t *testing.T, r *rig, n int, cmd fdengine.Command) error {
	require.NoError(t, r.Ping(bg))
	r.conn(0).Out().CutAfter(int64(n), memnet.Cut{})
	return r.Do(bg, cmd)
}

func TestPartialWriteOfSeveralFramesMayHaveRun(t *testing.T) {
	for _, spec := range []fdengine.Spec{{}, {Skip: 1}, {Atomic: true}} {
		for n := 1; n < encodedLen(*twoRequests(spec)); n++ {
			bubble(t, setup{}, func(t *testing.T, r *rig) {
				failsAs(t, cutAfter(t, r, n, twoRequests(spec)), carry.MaybeExecuted)
				require.Equal(t, uint64(1), r.Stats().Sessions, "%+v, cut after %d", spec, n)
				require.LessOrEqual(t, r.server.Executions("first"), 1)
			})
		}
	}
}

func TestPartialWriteWithinPreambleIsRetried(t *testing.T) {
	size := encodedLen(*twoRequests(fdengine.Spec{}))
	for _, preamble := range []int{-1, 0, 10, size - 1, size, math.MaxInt} {
		for n := 1; n <= size; n++ {
			bubble(t, setup{}, func(t *testing.T, r *rig) {
				c := twoRequests(fdengine.Spec{Skip: 1})
				err := cutAfter(t, r, n, withPreamble{c, preamble})
				if n > preamble || n == size {
					failsAs(t, err, carry.MaybeExecuted)
					return
				}
				require.NoError(t, err, "preamble %d, cut after %d", preamble, n)
				require.Equal(t, 1, c.Sends)
				require.Equal(t, 1, r.server.Executions("second"))
			})
		}
	}
}

// A request without a reply adds no frame, so a command with one frame can declare a preamble too.
func TestPreambleOfOneFrame(t *testing.T) {
	bubble(t, setup{}, func(t *testing.T, r *rig) {
		failsAs(t, cutAfter(t, r, 6, withPreamble{scripted.Echo("a"), 5}), carry.MaybeExecuted)
	})
}

func TestRefusedFirstRequestVoidsPreamble(t *testing.T) {
	s := script{"first": always(scripted.Refuse("NOPERM no"))}
	bubble(t, setup{Server: s.options()}, func(t *testing.T, r *rig) {
		c := twoRequests(fdengine.Spec{})
		size := encodedLen(*c)
		require.NoError(t, r.Ping(bg))
		out := r.conn(0).Out()
		out.SetBuffer(1)
		out.StallAt(out.Accepted() + int64(size) - 10)
		failsAs(t, r.Do(bg, withPreamble{c, size - 1}), carry.MaybeExecuted, os.ErrDeadlineExceeded)
	})
}

func TestRefusalCoversOnlyItsOwnRequest(t *testing.T) {
	busy := first(1, scripted.Refuse("BUSY"))
	size := encodedLen(*twoRequests(fdengine.Spec{}))
	for _, tc := range []struct {
		name          string
		script        script
		class         carry.Class
		preamble      int
		first, second int // executions
		maybe         bool
	}{
		{name: "second refused", script: script{"second": busy}, first: 1},
		{name: "first refused", script: script{"first": busy}, second: 1},
		{name: "first refused, with a preamble", script: script{"first": busy}, preamble: size - 1, second: 1},
		{name: "second fails after it may have run", script: script{"first": busy, "second": always(scripted.Refuse("ERR no"))}},
		{name: "both refused", script: script{"first": busy, "second": busy}, first: 1, second: 1},
		{name: "only the second has an effect", script: script{"second": busy}, preamble: size - 1, first: 2, second: 1},
		{name: "idempotent", script: script{"second": busy}, class: carry.Replay, first: 2, second: 1, maybe: true},
	} {
		t.Run(tc.name, func(t *testing.T) {
			bubble(t, setup{Server: tc.script.options()}, func(t *testing.T, r *rig) {
				c := twoRequests(fdengine.Spec{Class: tc.class, Skip: 1})
				err := r.Do(bg, withPreamble{c, tc.preamble})
				require.Equal(t, carry.Answered, fdengine.FateOf(err), "%v", err)
				require.Equal(t, tc.first, r.server.Executions("first"))
				require.Equal(t, tc.second, r.server.Executions("second"))
				require.Equal(t, tc.maybe, c.Maybe)
			})
		})
	}
}

type rerouteTo struct{ e *fdengine.Engine }

func (r rerouteTo) Reroute(fdengine.Hint) *fdengine.Engine { return r.e }

// The prefix of a redirect has no effect, and does not change the fate of the command after it.
func TestPartialWriteAfterAskingIsRetried(t *testing.T) {
	asking := len(scripted.AppendRequest(nil, "ASKING"))
	for n := 1; n < asking+encodedLen(*scripted.Echo("a")); n++ {
		t.Run(fmt.Sprint(n), func(t *testing.T) {
			target := script{"a": first(1, scripted.Refuse("TRYAGAIN"))}
			bubble(t, setup{Server: target.options()}, func(t *testing.T, to *rig) {
				source := script{"a": always(scripted.Refuse("ASK 1 there:1"))}
				from := newRig(t, setup{Server: source.options(), Engine: fdengine.Options{Rerouter: rerouteTo{to.Engine}}})
				defer from.finish()
				require.NoError(t, to.Ping(bg))
				to.conn(0).Out().CutAfter(int64(n), memnet.Cut{})
				c := scripted.Echo("a")
				require.NoError(t, from.Do(bg, c))
				require.False(t, c.Maybe)
				require.Equal(t, 1, to.server.Executions("a"))
			})
		})
	}
}
