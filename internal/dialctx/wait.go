// This file lets a caller of pool.Pool.Lease limit its wait without limiting the dial, which
// a context's deadline would. The limit is passed in the context, so it reaches the pool through
// any Leaser that wraps it.

package dialctx

import (
	"context"
	"time"
)

// Fallback limits a dial that has outlasted its caller's wait and may have no timeout of its own.
const Fallback = 30 * time.Second

type key struct{}

type limit struct {
	end      time.Time
	detached bool // the context belongs to the dial, and not to the Lease that waits for it
}

// Until returns a context with which Lease returns context.DeadlineExceeded at the time end, and
// keeps its dial running for a later Lease.
func Until(ctx context.Context, end time.Time) context.Context {
	return context.WithValue(ctx, key{}, limit{end: end})
}

// End returns the time at which a Lease with ctx stops waiting, or the zero time for none.
func End(ctx context.Context) time.Time {
	if l, _ := ctx.Value(key{}).(limit); !l.detached {
		return l.end
	}
	return time.Time{}
}

// Detach returns the context for a dial that may outlive the Lease with ctx. It is never done, and
// does not limit the leases that the dial's hooks make.
func Detach(ctx context.Context) context.Context {
	end, _ := Deadline(ctx)
	return context.WithValue(context.WithoutCancel(ctx), key{}, limit{end, true})
}

// Deadline returns the time by which an error must be returned to reach the caller that waits: the
// deadline of ctx, or the end of the wait if that is earlier.
func Deadline(ctx context.Context) (end time.Time, ok bool) {
	end, ok = ctx.Deadline()
	if l, limited := ctx.Value(key{}).(limit); limited && (!ok || l.end.Before(end)) {
		return l.end, true
	}
	return end, ok
}

type delayedKey struct{}

// MarkDelayed returns the context for a handshake whose dial has spent time waiting for another dial.
func MarkDelayed(ctx context.Context) context.Context {
	return context.WithValue(ctx, delayedKey{}, true)
}

// Delayed reports whether ctx comes from MarkDelayed. Its timeout then says nothing about the server.
func Delayed(ctx context.Context) bool { return ctx.Value(delayedKey{}) != nil }

// Again is the error of a handshake that an optional step of its own may have broken, and that will do
// without that step next time. The pool repeats the dial at once, up to MaxAgain times within its timeout.
type Again struct{ Err error }

// MaxAgain allows one dial to isolate the step, and one without it.
const MaxAgain = 2

func (e Again) Error() string { return e.Err.Error() }
func (e Again) Unwrap() error { return e.Err }
