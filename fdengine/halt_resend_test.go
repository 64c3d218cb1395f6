package fdengine_test

import (
	"context"
	"errors"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/carry"
	"github.com/fdengine/fullduplex/fdengine"
	"github.com/fdengine/fullduplex/internal/attempt"
	"github.com/fdengine/fullduplex/internal/enginehook"
	"github.com/fdengine/fullduplex/internal/testrig/scripted"
	"github.com/fdengine/fullduplex/pool"
)

// A pipeline learns how many of its commands the engine took. Accepted is called only if those are all.
func TestPipelineIsToldWhatWasSubmitted(t *testing.T) {
	for n, wantCalls := range map[int]int32{2: 1, attempt.PartCommands + 1: 0} {
		bubble(t, setup{Engine: fdengine.Options{Window: 3, Queue: 4}}, func(t *testing.T, r *rig) {
			var calls atomic.Int32
			p := &attempt.Pipeline{Context: bg}
			p.Accepted = func() { calls.Add(1) }

			cmds := make([]fdengine.Command, n) // all but the first are invalid
			cmds[0] = scripted.Echo("a")
			failsAs(t, r.DoBatch(p, cmds, make([]error, n)), carry.NotSent)
			require.Equal(t, min(n, attempt.PartCommands), p.Submitted)
			require.Equal(t, 7, p.Room)
			require.Equal(t, wantCalls, calls.Load())
		})
	}
}

// Accepted is called once the engine has room for the last command.
func TestAcceptedWaitsForTheLastCommand(t *testing.T) {
	bubble(t, setup{Engine: fdengine.Options{Window: 1, Queue: 1}}, func(t *testing.T, r *rig) {
		var calls atomic.Int32
		p := new(attempt.Pipeline)
		p.Accepted = func() { calls.Add(1) }

		r.freezeConnected()
		results := r.startPipeline(p, replayEchoes("a b c")...)
		require.Zero(t, calls.Load())

		r.server.FreezeExec(false)
		require.NoError(t, errors.Join(<-results...))
		require.EqualValues(t, 1, calls.Load())

		for range 8 { // these reuse the calls of the pipeline
			require.NoError(t, r.DoBatch(bg, replayEchoes("d e f"), nil))
		}
		require.EqualValues(t, 1, calls.Load())
	})
}

// Returned commands count against the limits of a started pipeline, until they are settled or moved.
func TestReturnedCommandsHoldUpAStartedPipeline(t *testing.T) {
	for name, remove := range map[string]func(t *testing.T, engines *pair, ret *returned){
		"settled": func(_ *testing.T, _ *pair, ret *returned) { ret.Handle.Settle(ret.Err) },
		"moved": func(t *testing.T, engines *pair, ret *returned) {
			require.NoError(t, engines.b.pipeline(resend(ret), "a")[0])
			require.EqualValues(t, 1, engines.a.Stats().Moved)
			require.EqualValues(t, 1, engines.b.Stats().Accepted)
		},
	} {
		t.Run(name, func(t *testing.T) {
			o := setup{Server: busyAtFirst("a"), Engine: fdengine.Options{Window: 1, Queue: 1}}
			twoEngines(t, o, setup{}, func(t *testing.T, engines *pair) {
				r := engines.a
				errs := r.pipeline(new(attempt.Pipeline), "a b")
				require.NoError(t, r.pipeline(new(attempt.Pipeline), "awaited")[0])

				started := new(attempt.Pipeline)
				started.Accepted = func() {}
				results := r.startPipeline(started, scripted.Echo("started"))
				require.Empty(t, results)

				remove(t, engines, asReturned(t, errs[0]))
				synctest.Wait()
				require.Len(t, results, 1)
				require.NoError(t, (<-results)[0])
			})
		})
	}
}

// Commands that an engine has accepted before enter a full engine. The others wait for room, ahead of
// new calls and behind earlier resends.
func TestResendsEnterAheadOfNewCalls(t *testing.T) {
	bubble(t, setup{Engine: fdengine.Options{Window: 1, Queue: 1}}, func(t *testing.T, r *rig) {
		require.Zero(t, took(func() { require.NoError(t, r.pipeline(resendOfNew(1, true), "fits")[0]) }))

		r.freezeConnected()
		r.startPipeline(new(attempt.Pipeline), replayEchoes("a b new1")...)
		r.later(bg, scripted.Echo("new2"))
		synctest.Wait()
		r.startPipeline(resendOfNew(2, true), replayEchoes("waits1 waits2")...)
		r.startPipeline(resendOfNew(1, true), replayEchoes("waits3")...)
		r.startPipeline(resendOfNew(1, false), replayEchoes("enters")...)
		require.Equal(t, 2, r.Stats().QueueCommands)

		r.server.FreezeExec(false)
		synctest.Wait()
		require.Equal(t, strings.Fields("fits a b enters waits1 waits2 waits3 new1 new2"), r.server.Order())
	})
}

// Shutdown rejects the new calls that wait for room, and drains the resends that do.
func TestShutdownSparesOnlyWaitingResends(t *testing.T) {
	bubble(t, setup{Engine: fdengine.Options{Window: 1, Queue: 1}}, func(t *testing.T, r *rig) {
		r.freezeConnected()
		fresh := r.startPipeline(new(attempt.Pipeline), replayEchoes("a b c")...)
		resent := r.startPipeline(resendOfNew(1, true), replayEchoes("d")...)
		go r.Shutdown(bg)
		synctest.Wait()

		r.server.FreezeExec(false)
		failsAs(t, (<-fresh)[2], carry.NotSent, fdengine.ErrClosed)
		require.NoError(t, (<-resent)[0])
	})
}

// A Shutdown that waits only for a halted pipeline ends with its release, even in the middle of a dial.
func TestReleaseEndsAShutdownDuringADial(t *testing.T) {
	o := setup{Server: firstSends(map[string]scripted.Action{"a": scripted.Refuse("READONLY")}), OnDial: silentAfterFirstDial}
	bubble(t, o, func(t *testing.T, r *rig) {
		p := new(attempt.Pipeline)
		ret := asReturned(t, r.pipeline(p, "a")[0])
		pass(time.Second)

		again := resend(ret)
		again.Each[0].Timeout = time.Second
		failsAs(t, r.pipeline(again, "a")[0], carry.NotSent, fdengine.ErrTimeout)
		go r.Shutdown(bg)
		pass(time.Second)

		p.Release()
		within(t, ms, func() { <-r.Done() })
	})
}

// A resend is subject to the checks and time limits of a first submission.
func TestResendIsCheckedLikeANewCall(t *testing.T) {
	for name, c := range map[string]struct {
		spec     fdengine.Spec
		needRoom bool
		class    error
		after    time.Duration
		rejected uint64
	}{
		"FailFast":           {spec: fdengine.Spec{FailFast: true}, class: fdengine.ErrUnavailable, rejected: 1},
		"FailFast with room": {spec: fdengine.Spec{FailFast: true}, needRoom: true, class: fdengine.ErrUnavailable, rejected: 1},
		"invalid":            {spec: fdengine.Spec{Skip: 1}, class: fdengine.ErrNotSent, rejected: 1},
		"Timeout":            {spec: fdengine.Spec{Timeout: 30 * ms}, class: fdengine.ErrTimeout, after: 30 * ms},
		"MaxOutage":          {class: fdengine.ErrUnavailable, after: time.Second},
	} {
		t.Run(name, func(t *testing.T) {
			o := setup{OnDial: silentDial, Engine: fdengine.Options{MaxOutage: time.Second}}
			bubble(t, o, func(t *testing.T, r *rig) {
				failsAs(t, r.Ping(bg), carry.NotSent, fdengine.ErrUnavailable)
				pass(time.Second)

				var err error
				d := took(func() { err = r.pipelineOf(resendOfNew(1, c.needRoom), &scripted.Cmd{Token: "a", Traits: c.spec})[0] })
				failsAs(t, err, carry.NotSent, c.class)
				require.InDelta(t, c.after, d, float64(6*ms))
				require.Equal(t, c.rejected, r.Stats().Rejected)
				require.Equal(t, 2-c.rejected, r.Stats().Accepted)
			})
		})
	}
}

// A returned command whose resend is rejected still counts as queued, and not as rejected.
func TestRejectedResendKeepsItsHandle(t *testing.T) {
	bubble(t, setup{Server: busyAtFirst("a")}, func(t *testing.T, r *rig) {
		ret := asReturned(t, r.pipeline(new(attempt.Pipeline), "a")[0])
		failsAs(t, r.pipelineOf(resend(ret), nil)[0], carry.NotSent)

		s := r.Stats()
		require.Equal(t, 1, s.QueueCommands)
		require.Zero(t, s.Rejected)
	})
}

// A resend from a decoder or a connect hook would wait for itself.
func TestResendFromACallbackIsReentrant(t *testing.T) {
	t.Run("DecodeReply", func(t *testing.T) {
		bubble(t, setup{}, func(t *testing.T, r *rig) {
			require.NoError(t, r.Ping(bg))
			pass(time.Second) // until no timer of the dial is left

			var err error
			outer := scripted.Echo("outer")
			inner := paddedEcho("inner", 40<<10) // too large to be delayed
			outer.OnDecode = func(fdengine.Reply) { err = r.pipelineOf(resendOfNew(1, false), inner)[0] }
			require.Less(t, took(func() { require.NoError(t, r.Do(bg, outer)) }), time.Second)
			require.ErrorIs(t, err, fdengine.ErrReentrant)
		})
	})

	t.Run("OnConnect", func(t *testing.T) {
		var leaser struct{ *pool.Pool }
		bubble(t, setup{Engine: fdengine.Options{Leaser: &leaser}}, func(t *testing.T, r *rig) {
			var fromHook error
			hook := func(ctx context.Context, _ *pool.Conn) error {
				p := resendOfNew(1, false)
				p.Context = ctx
				fromHook = r.pipelineOf(p, scripted.Echo("inner"))[0]
				return nil
			}

			var err error
			leaser.Pool, err = pool.New(pool.Options{Addr: "server", Network: "mem", DialFunc: r.net.Dial, OnConnect: hook})
			require.NoError(t, err)
			defer leaser.Close()

			require.Zero(t, took(func() { require.NoError(t, r.Ping(bg)) }))
			failsAs(t, fromHook, carry.NotSent, fdengine.ErrReentrant)
		})
	})
}

// After a refusal, the other commands of a resend are still sent on the same connection.
func TestRefusalDoesNotHaltAResend(t *testing.T) {
	bubble(t, setup{Server: busyAtFirst("a"), Engine: fdengine.Options{Window: 1}}, func(t *testing.T, r *rig) {
		errs := r.pipeline(resendOfNew(3, false), "a b c")
		require.True(t, asReturned(t, errs[0]).Refused)
		require.NoError(t, errors.Join(errs[1:]...))
	})
}

// When its connection ends, a resend with a refusal is halted, wherever its other commands are. Streams
// and other pipelines go on.
func TestLostConnHaltsOnlyRefusedResends(t *testing.T) {
	for name, c := range map[string]struct {
		refusal string
		window  int
	}{"in flight": {"BUSY", 0}, "queued": {"READONLY", 1}} {
		t.Run(name, func(t *testing.T) {
			server := firstSends(map[string]scripted.Action{"a": scripted.Refuse(c.refusal), "b": scripted.DropBefore()})
			bubble(t, setup{Server: server, Engine: fdengine.Options{Window: c.window}}, func(t *testing.T, r *rig) {
				r.freezeConnected()
				p := resendOfNew(2, false)
				refused := r.startPipeline(p, replayEchoes("a b")...)
				other := r.startPipeline(resendOfNew(1, false), replayEchoes("c")...)
				o := new(outcomes)
				ordered := scripted.ReplayEcho("d")
				submitAll(t, r.Stream(), o, ordered)
				synctest.Wait()

				r.server.FreezeExec(false)
				asReturned(t, (<-refused)[1])
				require.Nil(t, p.Release, "only the first halt needs a release")
				require.NoError(t, (<-other)[0])
				require.NoError(t, r.Flush(bg))
				synctest.Wait()
				ok(t, o, ordered)
				require.Equal(t, []string{"c", "d"}, r.server.Order())
			})
		})
	}
}

// The engine retries the refused command of an ordinary batch that follows a pipeline.
func TestBatchAfterAPipelineIsNotHalted(t *testing.T) {
	bubble(t, setup{Server: busyAtFirst("b")}, func(t *testing.T, r *rig) {
		require.NoError(t, r.pipeline(new(attempt.Pipeline), "a")[0])
		require.NoError(t, r.DoBatch(bg, replayEchoes("b"), nil))
	})
}

// A resend that has returned to its caller is not halted with the connection of its canceled command.
func TestLostConnIgnoresAFinishedResend(t *testing.T) {
	server := firstSends(map[string]scripted.Action{"a": scripted.Refuse("BUSY"), "b": scripted.Stall()})
	bubble(t, setup{Server: server}, func(t *testing.T, r *rig) {
		ctx, cancel := context.WithTimeout(bg, time.Second)
		defer cancel()
		p := resendOfNew(2, false)
		p.Context = ctx
		failsAs(t, r.pipelineOf(p, replayEchoes("a b")...)[1], carry.MaybeExecuted, context.DeadlineExceeded)

		r.server.CloseConns()
		synctest.Wait()
		require.NoError(t, r.Ping(bg))
	})
}

// A rejected resend does not wait for room, where its successor would be taken for it.
func TestRejectedResendLeavesNoTrace(t *testing.T) {
	bubble(t, setup{Engine: fdengine.Options{Window: 1, Queue: 1}}, func(t *testing.T, r *rig) {
		r.freezeConnected()
		r.startPipeline(resendOfNew(3, true), replayEchoes("a b c")...)
		failsAs(t, r.pipelineOf(resendOfNew(1, true), nil)[0], carry.NotSent)

		r.server.FreezeExec(false)
		require.EqualValues(t, 4, r.Stats().Accepted)
		require.Equal(t, []string{"a", "b", "c"}, r.server.Order())
	})
}

// A lone caller writes its own pipeline, unless that has a user's command, whose code it must not run.
func TestLonePipelineHasOnlyOwnCommands(t *testing.T) {
	loneBubble(t, setup{}, true, func(t *testing.T, r *loneRig) {
		lone := func(cmds ...fdengine.Command) uint64 {
			before := enginehook.LoneCalls(r.Engine)
			require.NoError(t, errors.Join(r.pipelineOf(new(attempt.Pipeline), cmds...)...))
			synctest.Wait()
			return enginehook.LoneCalls(r.Engine) - before
		}

		require.EqualValues(t, 2, lone(own(scripted.Echo("a")), own(scripted.Echo("b"))))
		require.Zero(t, lone(own(scripted.Echo("c")), scripted.Echo("user")))

		require.Positive(t, r.sendAlone(12))
		require.Zero(t, lone())
		require.NoError(t, r.Ping(bg))
	})
}
