package fdengine_test

import (
	"context"
	"math"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/carry"
	"github.com/fdengine/fullduplex/fdengine"
	"github.com/fdengine/fullduplex/internal/attempt"
	"github.com/fdengine/fullduplex/internal/testrig/memnet"
	"github.com/fdengine/fullduplex/internal/testrig/scripted"
)

// A command inherits neither the deadline nor the refusals of an earlier one.
func TestCommandStartsWithoutHistory(t *testing.T) {
	s := script{"early": first(1, scripted.Refuse("BUSY")), "late": first(1, scripted.Refuse("BUSY"))}
	bubble(t, setup{Server: s.options()}, func(t *testing.T, r *rig) {
		early := scripted.Echo("early")
		early.Traits.Timeout = time.Second
		require.NoError(t, r.DoBatch(bg, []fdengine.Command{early}, nil))

		time.Sleep(time.Minute) // longer than MaxOutage
		require.NoError(t, r.DoBatch(bg, []fdengine.Command{scripted.Echo("late")}, nil))
	})
}

// The largest budget and the latest deadline are as good as none.
func TestLargestLimitsDoNotOverflow(t *testing.T) {
	s := script{"a": first(5, scripted.DropAfter())}
	bubble(t, setup{Server: s.options()}, func(t *testing.T, r *rig) {
		ctx, cancel := context.WithDeadline(bg, time.Now().AddDate(1000, 0, 0))
		defer cancel()
		c := scripted.ReplayEcho("a")
		c.Traits.Budget = math.MaxInt

		o := new(outcomes)
		require.NoError(t, r.Submit(ctx, c, o))
		pass(time.Minute)
		ok(t, o, c)
	})
}

// The deadline of Submit's context and the command's Timeout both apply.
func TestSubmitKeepsTheEarlierDeadline(t *testing.T) {
	for _, limits := range [][2]time.Duration{{time.Second, 2 * time.Second}, {2 * time.Second, time.Second}} {
		bubble(t, setup{NoStart: true}, func(t *testing.T, r *rig) {
			ctx, cancel := context.WithTimeout(bg, limits[0])
			defer cancel()
			c := scripted.Echo("a")
			c.Traits.Timeout = limits[1]

			o := new(outcomes)
			require.NoError(t, r.Submit(ctx, c, o))
			pass(time.Second + 6*ms)
			failed(t, o, c, carry.NotSent, fdengine.ErrTimeout)
		})
	}
}

// A single request that is cut short has not run, whether Spec.Frames is 1 or left at 0.
func TestPartOfASingleRequestIsResent(t *testing.T) {
	cut := func(n int, c, _ *memnet.Conn) error {
		if n == 1 {
			c.Out().CutAt(14+5, memnet.Cut{}) // behind the handshake
		}
		return nil
	}

	for frames := range 2 {
		bubble(t, setup{OnDial: cut}, func(t *testing.T, r *rig) {
			require.NoError(t, r.Do(bg, &scripted.Cmd{Token: "a", Traits: fdengine.Spec{Frames: frames}}))
			require.Equal(t, 2, r.net.Dials())
		})
	}
}

// Replayed commands that have retries to spare go out in batches that double.
func TestReplayDoublesItsBatches(t *testing.T) {
	seen := new(events)
	s := script{"c0": first(1, scripted.DropAfter())}
	bubble(t, setup{Server: s.options(), Engine: fdengine.Options{Observer: seen}}, func(t *testing.T, r *rig) {
		require.NoError(t, r.DoBatch(bg, commands(echoes("c", 15, carry.Replay)), nil))
		synctest.Wait()

		var sizes []int
		for _, ev := range seen.of(fdengine.EventWrote) {
			sizes = append(sizes, ev.Commands)
		}
		require.Equal(t, []int{15, 1, 2, 4, 8}, sizes)
	})
}

// wrapsCommand is a client's wrapper that encodes inner, and may take its reply.
type wrapsCommand struct {
	scripted.Cmd
	inner    *scripted.Cmd
	receives bool
}

func (w *wrapsCommand) Describe() (fdengine.Command, attempt.Traits) {
	return w.inner, attempt.Traits{Flags: attempt.Flags{Receives: w.receives}}
}

func (w *wrapsCommand) Encode(dst []byte, _ int, _ bool) (request []byte, afterPayload int, payload string) {
	request, _ = w.inner.AppendRequest(dst)
	return request, 0, ""
}

func TestWrapperGetsTheReplyOnlyIfItAsks(t *testing.T) {
	bubble(t, setup{}, func(t *testing.T, r *rig) {
		for receives, want := range map[bool][]string{true: {"a", ""}, false: {"", "a"}} {
			w := &wrapsCommand{inner: scripted.Echo("a"), receives: receives}
			require.NoError(t, r.Do(bg, w))
			require.Equal(t, want, []string{w.Reply, w.inner.Reply})
		}
	})
}

// vouchesFor is a client's wrapper around a command that it does not encode.
type vouchesFor struct{ fdengine.Command }

func (v vouchesFor) OwnCommand(attempt.Internal) fdengine.Command { return v.Command }

// The engine submits the command inside the wrapper, with its Spec, and shows only that one to the Gate.
func TestVouchedCommandIsUnwrapped(t *testing.T) {
	var gated []fdengine.Command
	gate := func(_ context.Context, cmd fdengine.Command) error {
		gated = append(gated, cmd)
		return nil
	}

	s := script{"a": first(1, scripted.DropAfter())}
	bubble(t, setup{Server: s.options(), Engine: fdengine.Options{Gate: gate}}, func(t *testing.T, r *rig) {
		c := scripted.ReplayEcho("a")
		require.NoError(t, r.Do(bg, vouchesFor{c}))
		require.Equal(t, []fdengine.Command{c}, gated)
	})
}

// OnPush may submit a command. A call that would wait for its reply is rejected before it is queued.
func TestOnPushMaySubmitButNotWait(t *testing.T) {
	var onPush func()
	s := script{"a": always(scripted.Action{PushBefore: scripted.PushFrame("x")})}
	o := fdengine.Options{OnPush: func([]byte) { onPush() }}
	bubble(t, setup{Server: s.options(), Engine: o}, func(t *testing.T, r *rig) {
		done := new(outcomes)
		submitted := scripted.Echo("submitted")
		var submitErr, doErr error
		onPush = func() {
			submitErr = r.Submit(bg, submitted, done)
			doErr = r.Do(bg, scripted.Echo("awaited"))
		}

		require.NoError(t, r.Do(bg, scripted.Echo("a")))
		require.EqualValues(t, 1, r.Stats().Rejected)
		require.NoError(t, submitErr)
		ok(t, done, submitted)
		failsAs(t, doErr, carry.NotSent, fdengine.ErrReentrant)
	})
}

// A call from a decoder fails soon, although no other timeout is pending.
func TestCallFromADecoderFailsWithoutTimeouts(t *testing.T) {
	bubble(t, setup{Engine: fdengine.Options{ReadTimeout: -1, PingEvery: -1}}, func(t *testing.T, r *rig) {
		require.NoError(t, r.Ping(bg))
		pass(time.Minute)

		var err error
		outer := scripted.Echo("outer")
		outer.OnDecode = func(fdengine.Reply) { err = r.Do(bg, paddedEcho("inner", 40<<10)) } // too large to be delayed
		within(t, time.Second, func() { require.NoError(t, r.Do(bg, outer)) })
		require.ErrorIs(t, err, fdengine.ErrReentrant)
	})
}

// A callback that is inside SubmitAll for another engine keeps nobody else from calling its own.
func TestSubmitAllInACallbackRejectsNoOtherCaller(t *testing.T) {
	full := setup{Engine: fdengine.Options{Window: 1, Queue: 1}}
	twoEngines(t, setup{}, full, func(t *testing.T, engines *pair) {
		engines.b.freezeConnected()
		submitAll(t, engines.b, new(outcomes), echoes("fills", 2, carry.NoRetry)...)

		inCallback := func() {
			for _, err := range fdengine.SubmitAll(bg, engines.b, slices.Values(replayEchoes("blocked"))) {
				require.NoError(t, err)
			}
		}
		require.NoError(t, engines.a.Submit(bg, scripted.Echo("a"), callback{inCallback}))
		synctest.Wait()

		require.NoError(t, engines.a.Do(bg, scripted.Echo("bystander")))
		engines.b.server.FreezeExec(false)
		synctest.Wait()
	})
}

// The Gate is not asked again about a command that it admitted at an earlier submission.
func TestGateAdmitsACommandOnce(t *testing.T) {
	gate := func(context.Context, fdengine.Command) error { return errVeto }
	bubble(t, setup{Engine: fdengine.Options{Gate: gate}}, func(t *testing.T, r *rig) {
		call := &attempt.Context{Context: bg}
		failsAs(t, r.Do(call, scripted.Echo("a")), carry.NotSent, errVeto)

		call.Gated = true
		require.NoError(t, r.Do(call, scripted.Echo("a")))
	})
}

// splitsOffToken is a command whose two encodings differ: AppendSplit echoes payload, if there is one.
type splitsOffToken struct {
	*scripted.Cmd
	payload string
}

func (c splitsOffToken) AppendSplit(_ fdengine.Command, dst []byte) (request []byte, at int, payload string) {
	whole := scripted.AppendRequest(dst, "ECHO", c.payload)
	at = len(whole) - len(c.payload+"\r\n")
	return append(whole[:at], "\r\n"...), at, c.payload
}

type splitsAndDeclares struct{ splitsOffToken }

func (splitsAndDeclares) Preamble([]byte) int { return 0 }

// AppendSplit encodes a command unless its payload is empty, or Preamble needs the whole request.
func TestSplitterYieldsToAppendRequest(t *testing.T) {
	bubble(t, setup{}, func(t *testing.T, r *rig) {
		require.NoError(t, r.Do(bg, splitsOffToken{scripted.Echo("unused"), "split"}))
		require.NoError(t, r.Do(bg, splitsOffToken{scripted.Echo("empty"), ""}))
		require.NoError(t, r.Do(bg, splitsAndDeclares{splitsOffToken{scripted.Echo("declares"), "unused"}}))
		require.Equal(t, []string{"split", "empty", "declares"}, r.server.Order())
	})
}
