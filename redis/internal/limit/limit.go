// Package limit makes the timeout and FailFast of a call span all its steps. It does not know
// commands.
package limit

import (
	"context"
	"time"

	"github.com/fdengine/fullduplex/redis/internal/failure"
	"github.com/fdengine/fullduplex/redis/internal/lease"
)

// Call is the limits of one call.
type Call struct {
	Timeout  time.Duration // 0: none
	FailFast bool
}

// Widen returns the tightest limits that allow as much as both l and other.
func (l Call) Widen(other Call) Call {
	wide := Call{FailFast: l.FailFast && other.FailFast}
	if l.Timeout > 0 && other.Timeout > 0 {
		wide.Timeout = max(l.Timeout, other.Timeout)
	}
	return wide
}

// Apply returns a context that imposes l on all steps of a call. Pass the call's error through
// failure.Timed.
func (l Call) Apply(ctx context.Context) (context.Context, context.CancelFunc) {
	if l.FailFast && !lease.FailsFast(ctx) {
		ctx = lease.FailFast(ctx)
	}
	return failure.Within(ctx, l.Timeout)
}

// Remaining returns what is left of a timeout, if there is one. An expired timeout stays positive.
func Remaining(timeout, elapsed time.Duration) time.Duration {
	if timeout <= 0 {
		return timeout
	}
	return max(timeout-elapsed, 1)
}
