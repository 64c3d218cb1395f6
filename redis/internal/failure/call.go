// Package failure classifies the error replies of Redis servers, removes secrets from them, and
// builds the errors of calls that got no reply. It does no I/O.
package failure

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/fdengine/fullduplex/carry"
	"github.com/fdengine/fullduplex/fdengine"
)

// Until returns ctx limited by a call's deadline. A zero deadline adds no limit.
func Until(ctx context.Context, deadline time.Time) (context.Context, context.CancelFunc) {
	if end, ok := ctx.Deadline(); deadline.IsZero() || ok && !end.After(deadline) {
		return ctx, func() {}
	}
	return context.WithDeadlineCause(ctx, deadline, fdengine.ErrTimeout)
}

// Timed returns err with its Class set to fdengine.ErrTimeout if the deadline added by [Until]
// caused it. Otherwise it returns err unchanged.
func Timed(ctx context.Context, err error) error {
	e, ok := err.(*fdengine.CallError)
	if !ok || e.Class != nil || context.Cause(ctx) != fdengine.ErrTimeout || !errors.Is(e.Cause, context.DeadlineExceeded) {
		return err
	}
	timed := *e
	timed.Class = fdengine.ErrTimeout
	return &timed
}

// Canceled returns the error of a command whose ctx is done.
func Canceled(ctx context.Context, fate carry.Fate) *fdengine.CallError {
	e := &fdengine.CallError{Fate: fate, Cause: ctx.Err()}
	if context.Cause(ctx) == fdengine.ErrTimeout {
		e.Class = fdengine.ErrTimeout
	}
	return e
}

// NotSent returns the error of a command that certainly was not sent.
func NotSent(class, cause error) error {
	return &fdengine.CallError{Fate: carry.NotSent, Class: class, Cause: cause}
}

// Unavailable marks e as caused by an outage, and adds the reason if it is not nil.
func Unavailable(e *fdengine.CallError, why error) error {
	e.Cause = fmt.Errorf("%w: %w", fdengine.ErrUnavailable, e.Cause)
	if why != nil {
		e.Cause = fmt.Errorf("%w: %w", e.Cause, why)
	}
	return e
}

// Interrupted returns the error of an unsent command whose ctx was done while it waited out an
// outage. It keeps the cause of that outage, such as a refused password.
func Interrupted(ctx context.Context, outage error) error {
	return Unavailable(Canceled(ctx, carry.NotSent), WithFate(ctx, carry.NotSent, outage).Cause)
}

// WithFate returns the error for a caller's command whose auxiliary request, such as a PING, failed
// with err. The result has the Class and Cause of err, and the given fate, which says whether the
// command may have run.
func WithFate(ctx context.Context, fate carry.Fate, err error) *fdengine.CallError {
	e := &fdengine.CallError{Fate: fate, Cause: err}
	if inner, ok := errors.AsType[*fdengine.CallError](err); ok {
		e.Class, e.Cause = inner.Class, inner.Cause
		e.Refusal = inner.Refusal
	}
	if context.Cause(ctx) == fdengine.ErrTimeout {
		e.Class = fdengine.ErrTimeout
	}
	return e
}
