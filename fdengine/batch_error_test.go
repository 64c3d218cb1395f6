package fdengine_test

import (
	"fmt"
	"io"
	"slices"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/carry"
	"github.com/fdengine/fullduplex/fdengine"
	"github.com/fdengine/fullduplex/internal/attempt"
	"github.com/fdengine/fullduplex/internal/testrig/scripted"
)

// The error of a batch is its first, with the same details. It says NotSent only if all commands do.
func TestBatchErrorIsTheFirstWithAnHonestFate(t *testing.T) {
	unsent := &fdengine.CallError{Fate: carry.NotSent, Class: fdengine.ErrTimeout, Cause: io.EOF, Refusal: "BUSY"}
	partly := &fdengine.CallError{Fate: carry.MaybeExecuted, Class: fdengine.ErrTimeout, Cause: io.EOF, Refusal: "BUSY"}
	wrapped := fmt.Errorf("while: %w", unsent)
	answered := &scripted.ServerError{Line: "ERR"}

	for _, c := range []struct {
		errs []error
		want error
	}{
		{nil, nil},
		{[]error{nil, nil}, nil},
		{[]error{unsent, errUnsent}, unsent},
		{[]error{nil, unsent}, partly},
		{[]error{unsent, errInDoubt}, partly},
		{[]error{unsent, answered}, partly},
		{[]error{answered, unsent}, answered},
		{[]error{wrapped, nil}, &fdengine.CallError{Fate: carry.MaybeExecuted, Cause: wrapped}},
	} {
		require.Equal(t, c.want, fdengine.BatchError(c.errs...), "%v", c.errs)
	}
}

func TestBatchRejectsErrsOfAnotherLength(t *testing.T) {
	bubble(t, setup{}, func(t *testing.T, r *rig) {
		for _, n := range []int{0, 1, 3} {
			failsAs(t, r.DoBatch(bg, replayBatch(2), make([]error, n)), carry.NotSent)
		}
		require.Zero(t, r.server.Conns())
	})
}

// errs[i] is the outcome of cmds[i] in every part of a batch, whatever errs held before.
func TestBatchOfSeveralPartsFillsErrs(t *testing.T) {
	bubble(t, setup{Engine: fdengine.Options{MaxRequest: 100}}, func(t *testing.T, r *rig) {
		endsAPart := payloadCmd(strings.Repeat("x", attempt.PartBytes))
		cmds := []fdengine.Command{scripted.Echo("a"), endsAPart, &scripted.Cmd{Token: "b", DecodeErr: io.EOF}, scripted.Echo("c"), scripted.Echo("d")}
		errs := slices.Repeat([]error{errAny}, len(cmds))

		failsAs(t, r.DoBatch(bg, cmds, errs), carry.MaybeExecuted, fdengine.ErrTooLarge)
		for i, want := range []error{nil, fdengine.ErrTooLarge, io.EOF, nil, nil} {
			require.ErrorIs(t, errs[i], want)
		}

		failsAs(t, r.DoBatch(bg, cmds, nil), carry.MaybeExecuted, fdengine.ErrTooLarge)
		require.NoError(t, r.DoBatch(bg, replayBatch(3), nil))
	})
}

func TestPipelineReportsWhetherAnythingFailed(t *testing.T) {
	bubble(t, setup{}, func(t *testing.T, r *rig) {
		cmds := replayBatch(2)
		require.NoError(t, r.DoBatch(&attempt.Pipeline{Context: bg}, cmds, make([]error, 2)))
		cmds[1] = emptyCmd{}
		require.Error(t, r.DoBatch(&attempt.Pipeline{Context: bg}, cmds, make([]error, 2)))
	})
}

// Each command of a pipeline has its own state and its own NoReplay, although the commands travel together.
func TestPipelineKeepsTheStateOfEachCommand(t *testing.T) {
	bubble(t, setup{}, func(t *testing.T, r *rig) {
		require.NoError(t, r.Ping(bg))
		synctest.Wait()
		loseReplies(r)

		p := &attempt.Pipeline{Each: []attempt.State{{}, {}, {}, {NoReplay: true}}, NoReplay: []bool{false, true, false, false}}
		for i, err := range r.pipeline(p, "a b c d") {
			require.ErrorIs(t, err, []error{nil, fdengine.ErrMaybeExecuted, nil, fdengine.ErrMaybeExecuted}[i])
		}
		require.Equal(t, 1, r.server.Executions("b"))
	})
}
