package failure

import (
	"context"
	"errors"
	"fmt"
	"io"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/carry"
	"github.com/fdengine/fullduplex/fdengine"
)

func TestUntilWithoutDeadlineKeepsContext(t *testing.T) {
	ctx, cancel := Until(t.Context(), time.Time{})
	cancel()
	require.Same(t, t.Context(), ctx)
	require.NoError(t, ctx.Err())
}

// ErrTimeout is reported only for the call's own deadline, not for the deadline of the caller's
// context.
func TestOnlyTheCallDeadlineIsATimeout(t *testing.T) {
	for caller, class := range map[time.Duration]error{time.Second: nil, time.Hour: fdengine.ErrTimeout} {
		synctest.Test(t, func(t *testing.T) {
			start := time.Now()
			parent, stop := context.WithTimeout(t.Context(), caller)
			defer stop()
			ctx, cancel := Until(parent, start.Add(time.Minute))
			defer cancel()
			<-ctx.Done()
			require.Equal(t, min(caller, time.Minute), time.Since(start))

			want := &fdengine.CallError{Fate: carry.MaybeExecuted, Class: class, Cause: context.DeadlineExceeded}
			plain := &fdengine.CallError{Fate: carry.MaybeExecuted, Cause: context.DeadlineExceeded}
			require.Equal(t, want, Canceled(ctx, carry.MaybeExecuted))
			require.Equal(t, want, WithFate(ctx, carry.MaybeExecuted, ctx.Err()))
			require.Equal(t, want, Timed(ctx, plain))
			require.NoError(t, plain.Class, "the argument may be shared")
		})
	}
}

func TestTimedKeepsOtherErrors(t *testing.T) {
	ctx, cancel := Until(t.Context(), time.Unix(1, 0))
	defer cancel()
	for _, err := range []error{nil, io.EOF, NotSent(nil, io.EOF), NotSent(fdengine.ErrClosed, context.DeadlineExceeded)} {
		require.Equal(t, err, Timed(ctx, err))
	}
}

func TestWithFateReplacesTheInnerFate(t *testing.T) {
	inner := &fdengine.CallError{Fate: carry.MaybeExecuted, Class: fdengine.ErrClosed, Cause: io.EOF}
	got := WithFate(t.Context(), carry.NotSent, fmt.Errorf("lookup: %w", inner))
	require.Equal(t, NotSent(fdengine.ErrClosed, io.EOF), got)
}

func TestInterruptedKeepsTheOutageCause(t *testing.T) {
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	refused := errors.New("wrong password")
	err := Interrupted(ctx, &fdengine.CallError{Fate: carry.MaybeExecuted, Cause: refused})
	require.Equal(t, carry.NotSent, fdengine.FateOf(err))
	for _, cause := range []error{context.Canceled, fdengine.ErrUnavailable, refused} {
		require.ErrorIs(t, err, cause)
	}
}
