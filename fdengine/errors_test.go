package fdengine_test

import (
	"context"
	"errors"
	"fmt"
	"io"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/carry"
	"github.com/fdengine/fullduplex/fdengine"
	"github.com/fdengine/fullduplex/internal/testrig/scripted"
)

func TestCallErrorMatchesClassFateAndCause(t *testing.T) {
	classes := []error{fdengine.ErrClosed, fdengine.ErrQueueFull, fdengine.ErrBudget, fdengine.ErrPoisoned, fdengine.ErrUnavailable,
		fdengine.ErrStreamBroken, fdengine.ErrTooLarge, fdengine.ErrBroken, fdengine.ErrTimeout}
	fates := map[carry.Fate]error{carry.NotSent: fdengine.ErrNotSent, carry.MaybeExecuted: fdengine.ErrMaybeExecuted}
	for _, fate := range []carry.Fate{carry.MaybeExecuted, carry.NotSent, carry.Answered} {
		for _, class := range append(classes, nil) {
			for _, cause := range []error{nil, io.EOF, context.Canceled} {
				var err error = &fdengine.CallError{Fate: fate, Sends: 2, Class: class, Cause: cause}
				for _, wrapped := range []error{err, fmt.Errorf("while: %w", err)} {
					require.Equal(t, fate, fdengine.FateOf(wrapped))
					for f, target := range fates {
						require.Equal(t, f == fate, errors.Is(wrapped, target))
					}
					for _, other := range classes {
						want := other == class || other == fdengine.ErrBudget && class == fdengine.ErrPoisoned
						require.Equal(t, want, errors.Is(wrapped, other), "%v is %v", err, other)
					}
					for _, c := range []error{io.EOF, context.Canceled} {
						require.Equal(t, c == cause, errors.Is(wrapped, c))
					}
				}
				require.Contains(t, err.Error(), fate.String())
			}
		}
	}
	require.Equal(t, carry.Answered, fdengine.FateOf(nil))
	require.Equal(t, carry.MaybeExecuted, fdengine.FateOf(io.EOF), "the cautious answer")
	require.Equal(t, carry.Answered, fdengine.FateOf(fmt.Errorf("x: %w", &scripted.ServerError{Line: "ERR"})))
	var zero fdengine.CallError
	require.Equal(t, carry.MaybeExecuted, fdengine.FateOf(&zero))
}

func TestDecodeErrorFailsOnlyItsCommand(t *testing.T) {
	bubble(t, setup{}, func(t *testing.T, r *rig) {
		oc := &outcomes{}
		cs := echoes("c", 101, carry.NoRetry)
		cs[0].DecodeErr = errors.New("not what I want")
		own := scripted.Echo("own")
		own.DecodeErr = &scripted.ServerError{Line: "ERR mine"}
		r.together(func() { submitAll(t, r, oc, cs...); submitAll(t, r, oc, own) })
		pass(time.Second)
		failed(t, oc, cs[0], carry.Answered, cs[0].DecodeErr)
		ok(t, oc, cs[1:]...)
		require.Same(t, own.DecodeErr, settledOf(t, oc, own), "one that speaks of its fate stays as it is")
		require.Equal(t, 1, r.server.Conns())
	})
}

func TestCallErrorNamesAllThatItKnows(t *testing.T) {
	for want, err := range map[string]*fdengine.CallError{
		carry.NotSent.String(): {Fate: carry.NotSent},
		carry.NotSent.String() + ", 1 send refused; last refusal: BUSY":  {Fate: carry.NotSent, Sends: 1, Refusal: "BUSY"},
		"too large (" + carry.Answered.String() + " after 2 sends): EOF": {Fate: carry.Answered, Sends: 2, Class: fdengine.ErrTooLarge, Cause: io.EOF},
	} {
		require.EqualError(t, err, want)
	}
}
