package fdengine_test

import (
	"context"
	"errors"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/carry"
	"github.com/fdengine/fullduplex/fdengine"
	"github.com/fdengine/fullduplex/internal/attempt"
	"github.com/fdengine/fullduplex/internal/testrig/scripted"
)

type returned = attempt.Returned[*fdengine.Engine]

// firstSends is a server that treats the first send of some tokens as given, and serves all others.
func firstSends(actions map[string]scripted.Action) scripted.Options {
	return scripted.Options{Script: func(_ *scripted.ServerConn, req scripted.Request) scripted.Action {
		if req.Attempt == 1 {
			return actions[req.Token()]
		}
		return scripted.Action{}
	}}
}

// pipeline sends idempotent commands with the given tokens as p.
func (r *rig) pipeline(p *attempt.Pipeline, tokens string) []error {
	var cmds []fdengine.Command
	for token := range strings.FieldsSeq(tokens) {
		cmds = append(cmds, scripted.ReplayEcho(token))
	}
	errs := make([]error, len(cmds))
	p.Context = context.Background()
	_ = r.DoBatch(p, cmds, errs)
	return errs
}

// resend returns the pipeline that continues returned commands.
func resend(errs ...error) *attempt.Pipeline {
	p := &attempt.Pipeline{Resend: true}
	for _, err := range errs {
		ret := err.(*returned)
		p.Each = append(p.Each, attempt.State{History: ret.History, Handle: ret.Handle, Prefix: ret.Prefix})
	}
	return p
}

func TestPipelineWritesNothingAfterARefusal(t *testing.T) {
	server := firstSends(map[string]scripted.Action{"a": scripted.Refuse("WRONGTYPE"), "b": scripted.Refuse("BUSY")})
	bubble(t, setup{Server: server, Engine: fdengine.Options{Window: 1, Queue: 2}}, func(t *testing.T, r *rig) {
		p := new(attempt.Pipeline)
		errs := r.pipeline(p, "a b c d e f")
		require.Equal(t, fdengine.Answered, fdengine.FateOf(errs[0]), "an ordinary error reply halts nothing")
		require.True(t, errs[1].(*returned).Refused)
		require.Empty(t, r.server.Order())
		require.NoError(t, errors.Join(r.pipeline(resend(errs[1:]...), "b c d e f")...))
		p.Release()
		require.Equal(t, strings.Fields("b c d e f"), r.server.Order())
		s := r.Stats()
		require.Equal(t, []uint64{6, 6, 1, 0}, []uint64{s.Accepted, s.Answered, s.Refusals, s.Rejected})
	})
}

func TestPipelineIsReplayedOnlyUntilItIsHalted(t *testing.T) {
	server := firstSends(map[string]scripted.Action{"a": scripted.DropAfter(), "c": scripted.Refuse("BUSY"), "d": scripted.DropAfter()})
	bubble(t, setup{Server: server}, func(t *testing.T, r *rig) {
		p := new(attempt.Pipeline)
		require.NoError(t, errors.Join(r.pipeline(p, "a")...))
		require.Nil(t, p.Release)
		require.NoError(t, errors.Join(r.pipeline(p, strings.Repeat("b ", 1<<10))...)) // ends the slow start

		errs := r.pipeline(p, "c d")
		lost := errs[1].(*returned)
		require.Equal(t, carry.Whole, lost.Sent)
		require.Equal(t, attempt.History{Sends: 1}, lost.History, "the client charges the last send")
		require.ErrorIs(t, lost.Err, fdengine.ErrMaybeExecuted)
		for _, err := range errs {
			err.(*returned).Handle.Settle(err.(*returned).Err)
		}
		p.Release()
		require.EqualValues(t, 1, r.Stats().Maybe)
	})
}

func TestShutdownWaitsForAHaltedPipeline(t *testing.T) {
	for _, resent := range []bool{true, false} {
		bubble(t, setup{Server: firstSends(map[string]scripted.Action{"a": scripted.Refuse("BUSY")})}, func(t *testing.T, r *rig) {
			p, reports := new(attempt.Pipeline), make(chan fdengine.Report, 1)
			errs := r.pipeline(p, "a")
			require.Equal(t, 1, r.Stats().QueueCommands)
			ctx, cancel := context.WithTimeout(context.Background(), time.Second)
			defer cancel()
			go func() {
				report, _ := r.Shutdown(ctx)
				reports <- report
			}()
			synctest.Wait()
			require.Empty(t, reports)
			if resent {
				require.NoError(t, r.pipeline(resend(errs...), "a")[0])
				p.Release()
				require.Equal(t, fdengine.Report{Answered: 1}, <-reports)
				require.NoError(t, ctx.Err())
				return
			}
			require.Equal(t, fdengine.Report{NotSent: 1}, <-reports)
			require.ErrorIs(t, r.pipeline(resend(errs...), "a")[0], fdengine.ErrClosed)
			errs[0].(*returned).Handle.Settle(fdengine.ErrClosed) // it is counted already
			p.Release()
		})
	}
}

func TestContinuedCallKeepsItsTimeAndHistory(t *testing.T) {
	server := scripted.Options{Script: func(_ *scripted.ServerConn, req scripted.Request) scripted.Action {
		return map[string]scripted.Action{"lost": scripted.DropAfter(), "slow": scripted.Delay(time.Second)}[req.Token()]
	}}
	bubble(t, setup{Server: server}, func(t *testing.T, r *rig) {
		call := &attempt.Context{Context: context.Background(), State: attempt.State{History: attempt.History{Sends: 2, Charged: 2, Maybe: true}}}
		require.ErrorIs(t, r.Do(call, scripted.ReplayEcho("lost")), fdengine.ErrBudget)
		require.Len(t, r.server.Order(), 2)

		call.State = attempt.State{NoReplay: true}
		require.ErrorIs(t, r.Do(call, scripted.ReplayEcho("lost")), fdengine.ErrMaybeExecuted)
		require.Len(t, r.server.Order(), 3)

		call.State = attempt.State{Began: time.Now(), Timeout: 100 * time.Millisecond}
		time.Sleep(60 * time.Millisecond)
		require.ErrorIs(t, r.Do(call, scripted.Echo("slow")), fdengine.ErrTimeout)
		require.InDelta(t, 102, time.Since(call.Began).Milliseconds(), 3)
		err := r.Do(call, scripted.Echo("late"))
		require.ErrorIs(t, err, fdengine.ErrTimeout)
		require.ErrorIs(t, err, fdengine.ErrNotSent)
	})
}

func TestStreamTimeoutIncludesThePick(t *testing.T) {
	bubble(t, setup{Server: firstSends(map[string]scripted.Action{"a": scripted.Delay(time.Second)})}, func(t *testing.T, r *rig) {
		s := fdengine.NewStream(func(context.Context, fdengine.Command) (*fdengine.Engine, error) {
			time.Sleep(60 * time.Millisecond)
			return r.Engine, nil
		})
		began, cmd := time.Now(), &scripted.Cmd{Token: "a", Traits: fdengine.Spec{Timeout: 100 * time.Millisecond}}
		require.ErrorIs(t, s.Do(context.Background(), cmd), fdengine.ErrTimeout)
		require.InDelta(t, 102, time.Since(began).Milliseconds(), 3)
	})
}

// The rest of a refused resend must not run first on the next connection, even if it waits for room.
func TestResendThatWaitsForRoomIsHaltedWithItsConnection(t *testing.T) {
	server := firstSends(map[string]scripted.Action{"a": scripted.Refuse("READONLY")})
	bubble(t, setup{Server: server, Engine: fdengine.Options{Window: 1, Queue: 1}}, func(t *testing.T, r *rig) {
		results := make(chan []error, 1)
		r.together(func() {
			submitAll(t, r, &outcomes{}, echoes("other", 2, carry.NoRetry)...)
			go func() {
				results <- r.pipeline(&attempt.Pipeline{Resend: true, Each: []attempt.State{{}, {NeedsRoom: true}}}, "a b")
			}()
			synctest.Wait()
			go r.pipeline(&attempt.Pipeline{Resend: true, Each: make([]attempt.State, 2)}, "c d") // keeps the queue full
		})
		for _, err := range <-results {
			require.IsType(t, new(returned), err)
		}
		require.NoError(t, r.Flush(bg))
		require.Zero(t, r.server.Executions("b"))
	})
}

// Returned commands take room only from a pipeline whose caller does not wait for replies. That caller is
// told once, when the last valid command is accepted.
func TestReturnedCommandsHoldUpOnlyAStartedPipeline(t *testing.T) {
	server := firstSends(map[string]scripted.Action{"a": scripted.Refuse("BUSY")})
	bubble(t, setup{Server: server, Engine: fdengine.Options{Window: 1, Queue: 1}}, func(t *testing.T, r *rig) {
		halted := new(attempt.Pipeline)
		errs := r.pipeline(halted, "a b")

		accepted := 0
		started := attempt.State{Accepted: func() { accepted++ }}
		require.NoError(t, r.pipeline(new(attempt.Pipeline), "awaited")[0])
		require.NoError(t, r.Do(continued(started), scripted.Echo("single")))
		require.Equal(t, 1, accepted)

		cmds := []fdengine.Command{scripted.Echo("c"), scripted.Echo("d"), emptyCmd{}}
		go r.DoBatch(&attempt.Pipeline{Context: bg, State: started}, cmds, make([]error, len(cmds)))
		pass(time.Second)
		require.Equal(t, 1, accepted)

		for _, err := range errs {
			err.(*returned).Handle.Settle(err.(*returned).Err)
		}
		halted.Release()
		synctest.Wait()
		require.Equal(t, 2, accepted)
		require.Equal(t, strings.Fields("awaited single c d"), r.server.Order())
	})
}

// A resend is accepted whole, whatever its size, and each command continues its own earlier call.
func TestResendIsOnePart(t *testing.T) {
	server := firstSends(map[string]scripted.Action{"a": scripted.Refuse("BUSY")})
	bubble(t, setup{Server: server, Engine: fdengine.Options{MaxRequest: 100}}, func(t *testing.T, r *rig) {
		halted := new(attempt.Pipeline)
		p := resend(r.pipeline(halted, "a")...)
		defer halted.Release()
		p.Context = bg
		p.Each = slices.Insert(p.Each, 0, make([]attempt.State, 3)...)

		endsAPart := payloadCmd(strings.Repeat("x", attempt.PartBytes))
		cmds := []fdengine.Command{endsAPart, scripted.Echo("b"), scripted.Echo("c"), scripted.Echo("a")}
		require.ErrorIs(t, r.DoBatch(p, cmds, make([]error, len(cmds))), fdengine.ErrTooLarge)
		require.Equal(t, strings.Fields("b c a"), r.server.Order())
		require.Zero(t, r.Stats().QueueCommands)
	})
}
