package cluster_test

import (
	"context"
	"errors"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/cluster"
	"github.com/fdengine/fullduplex/cluster/policy"
	"github.com/fdengine/fullduplex/fdengine"
)

// fakeClient returns err for every command, and counts the commands in got.
type fakeClient struct {
	err error
	got int
}

func (e *fakeClient) Do(context.Context, fdengine.Command) error {
	e.got++
	return e.err
}

// opaqueCommand is a command, like a script, whose error reply does not prove that it had no
// effect.
type opaqueCommand struct{ fdengine.Command }

func (opaqueCommand) Spec() fdengine.Spec { return fdengine.Spec{Opaque: true} }

var errFull, errOther = &fdengine.CallError{Fate: fdengine.Answered}, &fdengine.CallError{Fate: fdengine.Answered}

// unsentError has a fate, although it is no CallError.
type unsentError struct{}

func (unsentError) Error() string       { return "unsent" }
func (unsentError) Fate() fdengine.Fate { return fdengine.NotSent }

func refusedUntil(class error, fate fdengine.Fate) error {
	return &fdengine.CallError{Fate: fate, Class: class, Refusal: "full"}
}

func recogniseFull(err error) policy.Reason {
	if err == errFull {
		return policy.NotAccepting
	}
	return policy.Unclassified
}

func TestEqualsFailsOverOnlyIfNotExecuted(t *testing.T) {
	for name, tc := range map[string]struct {
		err       error
		cmd       fdengine.Command
		failsOver bool
	}{
		"full":                              {errFull, nil, true},
		"full, reported by a script":        {errFull, opaqueCommand{}, false},
		"another error reply":               {errOther, nil, false},
		"cannot be reached":                 {&fdengine.CallError{Fate: fdengine.NotSent, Class: fdengine.ErrUnavailable}, opaqueCommand{}, true},
		"refused until its timeout":         {refusedUntil(fdengine.ErrTimeout, fdengine.NotSent), nil, true},
		"refused until Close":               {refusedUntil(fdengine.ErrClosed, fdengine.NotSent), nil, false},
		"refused, then timed out in flight": {refusedUntil(fdengine.ErrTimeout, fdengine.MaybeExecuted), nil, false},
		"timed out in the queue":            {&fdengine.CallError{Fate: fdengine.NotSent, Class: fdengine.ErrTimeout}, nil, false},
		"not sent, by its own method":       {unsentError{}, nil, false},
		"closed":                            {&fdengine.CallError{Fate: fdengine.NotSent, Class: fdengine.ErrClosed}, nil, false},
		"may have run":                      {&fdengine.CallError{Fate: fdengine.MaybeExecuted, Class: fdengine.ErrUnavailable}, nil, false},
		"may have run before it was full":   {&fdengine.CallError{Fate: fdengine.MaybeExecuted, Cause: errFull}, nil, false},
		"an error that proves nothing":      {errors.New("odd"), nil, false},
	} {
		t.Run(name, func(t *testing.T) {
			bad, good := &fakeClient{err: tc.err}, new(fakeClient)
			e, err := cluster.NewEquals(recogniseFull, bad, good)
			require.NoError(t, err)
			at, err := e.Do(t.Context(), tc.cmd)
			if !tc.failsOver {
				require.Equal(t, tc.err, err)
				require.Same(t, bad, at)
				require.Zero(t, good.got)
				return
			}
			require.NoError(t, err)
			require.Same(t, good, at)
			_, err = e.Do(t.Context(), tc.cmd)
			require.NoError(t, err)
			require.Equal(t, []int{1, 2}, []int{bad.got, good.got}, "who served last is asked first")

			good.err = errFull
			_, err = e.Do(t.Context(), nil)
			require.Error(t, err)
			require.Equal(t, []int{2, 3}, []int{bad.got, good.got}, "each is asked once")
		})
	}
	_, err := cluster.NewEquals[*fakeClient](recogniseFull)
	require.ErrorContains(t, err, "at least one server")
}

func TestEqualsStopsAfterCancellation(t *testing.T) {
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	bad, good := &fakeClient{err: &fdengine.CallError{Fate: fdengine.NotSent, Class: fdengine.ErrUnavailable, Cause: ctx.Err()}}, new(fakeClient)
	e, err := cluster.NewEquals(recogniseFull, bad, good)
	require.NoError(t, err)
	_, err = e.Do(ctx, nil)
	require.ErrorIs(t, err, context.Canceled)
	require.Zero(t, good.got)
}

func TestEqualsSuccessDoesNotAllocate(t *testing.T) {
	e, err := cluster.NewEquals(recogniseFull, new(fakeClient), new(fakeClient))
	require.NoError(t, err)
	ctx := t.Context()
	require.Zero(t, testing.AllocsPerRun(100, func() { _, _ = e.Do(ctx, nil) }))
}

func TestEqualsWithoutAFunctionLeavesOnlyUnreachableServers(t *testing.T) {
	unreachable := &fakeClient{err: &fdengine.CallError{Fate: fdengine.NotSent, Class: fdengine.ErrUnavailable}}
	full := &fakeClient{err: errFull}
	e, err := cluster.NewEquals(nil, unreachable, full, new(fakeClient))
	require.NoError(t, err)

	at, err := e.Do(t.Context(), nil)
	require.Same(t, errFull, err)
	require.Same(t, full, at)

	full.err = refusedUntil(fdengine.ErrTimeout, fdengine.NotSent)
	at, _ = e.Do(t.Context(), nil)
	require.Same(t, full, at)
}
