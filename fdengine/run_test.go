package fdengine_test

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"math/rand/v2"
	"strings"
	"sync"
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

var runSeeds = flag.Uint64("run.seeds", 300, "how many scenarios compare a run with single calls")

// runScenario is some commands and a fault that does not depend on goroutine scheduling.
type runScenario struct {
	setup
	cmds   []scripted.Cmd
	cancel time.Duration // when the callers cancel; 0 = never
	close  time.Duration // when the engine is closed; 0 = never
}

func newRunScenario(seed uint64) runScenario {
	random := rand.New(rand.NewPCG(seed, 1))
	s := runScenario{cmds: make([]scripted.Cmd, 2+random.IntN(30))}
	budget := random.IntN(4) - 1
	for i := range s.cmds {
		s.cmds[i] = scripted.Cmd{
			Token: fmt.Sprint("c", i), Args: []string{strings.Repeat("x", random.IntN(20))},
			Traits: fdengine.Spec{Class: carry.Class(random.IntN(2)), Opaque: random.IntN(8) == 0, Budget: budget},
		}
	}
	victim, times := &s.cmds[random.IntN(len(s.cmds))], 1+random.IntN(5)
	act := func(a scripted.Action) {
		s.Server.Script = func(_ *scripted.ServerConn, req scripted.Request) scripted.Action {
			if req.Token() == victim.Token && req.Attempt <= times {
				return a
			}
			return scripted.Action{}
		}
	}
	switch seed % 10 {
	case 0, 1:
		at := int64(14 + random.IntN(30*len(s.cmds)))
		s.Server.Script = func(*scripted.ServerConn, scripted.Request) scripted.Action { return scripted.Delay(ms) }
		s.OnDial = func(n int, c, _ *memnet.Conn) error {
			if n == 1 {
				c.Out().CutAt(at, memnet.Cut{})
			}
			return nil
		}
	case 2:
		act(scripted.Action{Delay: ms, DropAfter: true})
	case 3:
		act(scripted.Action{Delay: ms, DropBefore: true})
	case 4:
		act(scripted.Refuse([]string{"BUSY", "READONLY no", "ERR no", "LOADING soon"}[random.IntN(4)]))
	case 5:
		act(scripted.Stall())
		s.cancel = 50 * ms
	case 6:
		act(scripted.Stall())
		s.close = 50 * ms
	case 7:
		act(scripted.Stall())
		for i := range s.cmds {
			s.cmds[i].Traits.Timeout = 50 * ms
		}
	case 8:
		act(scripted.Action{Delay: ms, Reply: scripted.AppendBulk(nil, strings.Repeat("x", 2000))})
		s.Engine.MaxReply = 1000
	case 9:
		victim.DecodeErr, s.cmds[0].DecodePanic = errDecode, "decoder"
	}
	return s
}

// sampleLog is an Observer that keeps the samples.
type sampleLog struct{ samples []string }

func (l *sampleLog) Observe(ev fdengine.Event) {
	for _, s := range ev.Samples {
		l.samples = append(l.samples, fmt.Sprint(s.Command, s.Fate, s.Sends, s.Err != nil))
	}
}

// play sends the commands as one batch or as single calls, and describes all that can be observed.
func (s runScenario) play(t *testing.T, batch bool) (seen []string) {
	var observer sampleLog
	replies := 0
	s.Engine.Observer, s.Engine.OnReply = &observer, func(request []byte) { replies += len(request) }
	bubble(t, s.setup, func(t *testing.T, r *rig) {
		r.leaser.OnLease = func(int) error { time.Sleep(ms); return nil } // so that one write takes all
		parent, cancel := context.WithCancel(context.Background())
		defer cancel()
		ctx := &attempt.Context{Context: parent, State: attempt.State{Began: time.Now()}}
		if s.cancel > 0 {
			time.AfterFunc(s.cancel, cancel)
		}
		if s.close > 0 {
			time.AfterFunc(s.close, func() { _ = r.Close() })
		}
		cmds, errs := make([]fdengine.Command, len(s.cmds)), make([]error, len(s.cmds))
		var callers sync.WaitGroup
		for i, cmd := range s.cmds {
			cmds[i] = &cmd
			if !batch {
				callers.Go(func() { errs[i] = r.Do(ctx, cmds[i]) })
				synctest.Wait()
			}
		}
		callers.Wait()
		if batch {
			_ = r.DoBatch(ctx, cmds, errs)
		}
		time.Sleep(time.Second)
		for i, err := range errs {
			cmd, failed := cmds[i].(*scripted.Cmd), new(fdengine.CallError)
			errors.As(err, &failed)
			seen = append(seen, fmt.Sprintf("%s: %v, class %v, sends %d; reply %q, sends %d, maybe %v; ran %d", cmd.Token, fdengine.FateOf(err),
				failed.Class, failed.Sends, cmd.Raw, cmd.Sends, cmd.Maybe, r.server.AllExecutions()[cmd.Token]))
		}
		st := r.Stats()
		seen = append(seen, fmt.Sprint(st.Accepted, st.Answered, st.NotSent, st.Maybe, st.Sent, st.Replies, st.Replays, st.Refusals, st.InFlightCommands, st.InFlightBytes))
	})
	return append(append(seen, observer.samples...), fmt.Sprint("request bytes in OnReply: ", replies))
}

func TestRunHasTheOutcomesOfSingleCalls(t *testing.T) {
	for seed := range *runSeeds {
		require.ElementsMatch(t, newRunScenario(seed).play(t, false), newRunScenario(seed).play(t, true), "seed %d", seed)
	}
}

func replayBatch(n int) []fdengine.Command {
	cmds := make([]fdengine.Command, n)
	for i := range cmds {
		cmds[i] = scripted.ReplayEcho(fmt.Sprint("c", i))
	}
	return cmds
}

func TestRunCountsAsItsCommandsInTheLimits(t *testing.T) {
	bubble(t, setup{Engine: fdengine.Options{Window: 256, Queue: 128}}, func(t *testing.T, r *rig) {
		require.NoError(t, r.Ping(context.Background()))
		r.server.FreezeReplies(true)
		done := make(chan error)
		go func() { done <- r.DoBatch(context.Background(), replayBatch(1000), nil) }()
		s := r.Stats()
		require.Equal(t, []int{256, 128}, []int{s.InFlightCommands, s.QueueCommands})
		r.server.FreezeReplies(false)
		require.NoError(t, <-done)
		require.EqualValues(t, 1001, r.Stats().Answered)
	})
}

// A cancel fails the rest of a run at once, but the caller must not get its commands back while one of
// them is being decoded.
func TestCanceledRunWaitsOnlyForTheCommandBeingDecoded(t *testing.T) {
	bubble(t, setup{}, func(t *testing.T, r *rig) {
		ctx, cancel := context.WithCancel(context.Background())
		cmds := replayBatch(4)
		errs := make([]error, 4)
		resume := make(chan struct{})
		done := make(chan error, 1)
		cmds[1].(*scripted.Cmd).OnDecode = func(fdengine.Reply) { <-resume }
		go func() { done <- r.DoBatch(ctx, cmds, errs) }()
		synctest.Wait()
		cancel()
		require.EqualValues(t, 2, r.Stats().Maybe)
		require.Empty(t, done)
		close(resume)
		require.ErrorIs(t, <-done, context.Canceled)
		require.NoError(t, errors.Join(errs[:2]...))
		require.ErrorIs(t, errs[3], fdengine.ErrMaybeExecuted)
		require.NotSame(t, errs[2], errs[3])
		require.NoError(t, r.Ping(context.Background()))
		require.Zero(t, cmds[2].(*scripted.Cmd).Decodes)
	})
}

// The requests of a canceled run are still written or shown to OnReply, so later batches must not reuse
// their memory.
func TestCanceledRunKeepsItsRequests(t *testing.T) {
	var requests []string
	o := fdengine.Options{OnReply: func(request []byte) { requests = append(requests, string(request)) }}
	bubble(t, setup{Engine: o}, func(t *testing.T, r *rig) {
		require.NoError(t, r.Ping(context.Background()))
		r.server.FreezeReplies(true)
		var want []string
		for round := range 3 {
			cmds := []fdengine.Command{scripted.Echo(fmt.Sprint("a", round)), scripted.Echo(fmt.Sprint("b", round))}
			for _, cmd := range cmds {
				request, _ := cmd.AppendRequest(nil)
				want = append(want, string(request))
			}
			ctx, cancel := context.WithTimeout(context.Background(), ms)
			require.ErrorIs(t, r.DoBatch(ctx, cmds, nil), fdengine.ErrMaybeExecuted)
			cancel()
			require.ErrorIs(t, r.DoBatch(ctx, cmds, nil), fdengine.ErrNotSent)
		}
		r.server.FreezeReplies(false)
		synctest.Wait()
		require.Equal(t, want, requests[1:])
	})
}

func TestHaltReturnsTheUnsentRunsOfAPipeline(t *testing.T) {
	server := firstSends(map[string]scripted.Action{"b": {Delay: ms, Refuse: "BUSY"}})
	bubble(t, setup{Server: server, Engine: fdengine.Options{Window: 256, Queue: 8}}, func(t *testing.T, r *rig) {
		p := new(attempt.Pipeline)
		errs := r.pipeline(p, "a b "+strings.Repeat("c ", 398))
		require.NoError(t, errs[0])
		require.True(t, errs[1].(*returned).Refused)
		require.NoError(t, errors.Join(errs[2:256]...), "they were in flight")
		for _, err := range errs[256:] {
			require.Equal(t, carry.None, err.(*returned).Sent)
		}
		require.Len(t, r.server.Order(), 255)
		require.NoError(t, errors.Join(r.pipeline(resend(append(errs[1:2], errs[256:]...)...), "b "+strings.Repeat("c ", 144))...))
		p.Release()
		require.EqualValues(t, 400, r.Stats().Accepted)
	})
}

// plainHook is a receiver that calls onPlain before it takes plain replies.
type plainHook struct {
	attempt.Receiver
	onPlain func()
}

func (h plainHook) ReceivePlain(from, to int, buf []byte) (n, size int) {
	h.onPlain()
	return h.Receiver.ReceivePlain(from, to, buf)
}

// A caller that cancels while its client takes several replies at once waits only until that is over.
func TestCanceledRunWaitsForItsReceiver(t *testing.T) {
	bubble(t, setup{}, func(t *testing.T, r *rig) {
		encoded := preEncode(echoes("c", 5, carry.NoRetry), false)
		encoded.Receiver = plainHook{encoded.Receiver, sync.OnceFunc(func() { time.Sleep(50 * ms) })}

		var errs []error
		began := time.Now()
		within(t, time.Second, func() { errs = sendEncodedAs(r, &attempt.Pipeline{Context: contextFor(t, ms)}, encoded) })
		require.Equal(t, 50*ms, time.Since(began))
		require.NoError(t, errs[0])
		failsAs(t, errs[4], carry.MaybeExecuted, context.DeadlineExceeded)
	})
}

// ReceivePlain is this module's own code, so a panic in it stops the engine, whatever user code ran before.
func TestPanicInAReceiverStopsTheEngine(t *testing.T) {
	bubble(t, setup{}, func(t *testing.T, r *rig) {
		encoded := preEncode(echoes("c", 5, carry.NoRetry), false)
		encoded.Receiver = plainHook{encoded.Receiver, func() { panic("bug") }}
		failsAs(t, sendEncoded(r, encoded)[4], carry.MaybeExecuted, fdengine.ErrBroken)
	})
}

// A canceled context rejects every command of an encoded batch, and leaves no trace in the next batch.
func TestEncodedBatchWithACanceledContext(t *testing.T) {
	bubble(t, slowEcho(), func(t *testing.T, r *rig) {
		ctx, cancel := context.WithCancel(bg)
		cancel()
		for _, err := range sendEncodedAs(r, &attempt.Pipeline{Context: ctx}, preEncode(echoes("canceled", 3, carry.NoRetry), false)) {
			failsAs(t, err, carry.NotSent, context.Canceled)
		}

		p := &attempt.Pipeline{Context: bg, State: attempt.State{Timeout: ms}}
		require.NoError(t, errors.Join(sendEncodedAs(r, p, preEncode(echoes("c", 3, carry.NoRetry), false))...))
		require.Equal(t, 3, p.Submitted)
		require.NoError(t, r.DoBatch(bg, []fdengine.Command{scripted.Echo("slow")}, nil))
		require.Equal(t, strings.Fields("c0 c1 c2 slow"), r.server.Order())
	})
}

// The commands behind a refused one keep their Timeout, and after a cancel none of them is decoded or resent.
func TestRefusalInARunSparesItsTimeoutAndCancel(t *testing.T) {
	server := script{"c0": always(scripted.Action{Delay: 10 * ms, Refuse: "BUSY retry=5000"}), "c1": always(scripted.Delay(time.Second))}.options()
	for _, ctx := range []func(*testing.T) context.Context{
		func(*testing.T) context.Context { return continued(attempt.State{Began: time.Now(), Timeout: 50 * ms}) },
		func(t *testing.T) context.Context { return contextFor(t, ms) },
	} {
		bubble(t, setup{Server: server}, func(t *testing.T, r *rig) {
			cmds := echoes("c", 4, carry.Replay)
			errs := make([]error, len(cmds))
			within(t, 60*ms, func() { _ = r.DoBatch(ctx(t), commands(cmds), errs) })

			pass(10 * time.Second)
			for i, c := range cmds {
				require.ErrorIs(t, errs[i], context.DeadlineExceeded)
				require.Zero(t, c.Decodes)
			}
			require.Equal(t, tokens(cmds), r.server.ConnTokens(0))
		})
	}
}

// A client must leave its requests alone if a command that was split off their run is still in flight.
func TestSplitRunIsRetainedWhileACommandIsInFlight(t *testing.T) {
	server := script{"c0": always(scripted.Refuse("BUSY")), "c2": always(scripted.Stall())}.options()
	bubble(t, setup{Server: server}, func(t *testing.T, r *rig) {
		p := &attempt.Pipeline{Context: contextFor(t, ms)}
		errs := sendEncodedAs(r, p, preEncode(echoes("c", 3, carry.NoRetry), false))
		require.NoError(t, errs[1])
		require.True(t, p.Retained)
		p.Release()
	})
}

// A run that has timed out keeps that outcome when a refusal arrives for it, even if its caller has yet to look.
func TestLateRefusalLeavesATimedOutRunFailed(t *testing.T) {
	server := script{"a": always(scripted.Action{Delay: time.Second, Refuse: "BUSY"})}.options()
	bubble(t, setup{Server: server}, func(t *testing.T, r *rig) {
		hurried := attempt.State{Began: time.Now(), Timeout: ms}
		errs := r.pipeline(&attempt.Pipeline{Each: []attempt.State{hurried, hurried, {}}}, "a b c")
		failsAs(t, errs[0], carry.MaybeExecuted, fdengine.ErrTimeout)
		failsAs(t, errs[1], carry.MaybeExecuted, fdengine.ErrTimeout)
		require.NoError(t, errs[2])
	})
}
