package stream

import (
	"context"
	"time"

	"github.com/fdengine/fullduplex/pool"
)

// Outage is the clock and the backoff of a consumer whose steps keep failing. Only a delivery or a
// successful read ends it, because a server that refuses both may still answer XPENDING. The zero
// value means no outage. It is not safe for concurrent use.
type Outage struct {
	Cause    error // the latest failure
	Failures int

	since   time.Time // zero while the clock is stopped
	retryAt time.Time
}

// Failed records a failure that began at the given time. It reports whether the outage has lasted
// for limit.
func (o *Outage) Failed(cause error, began time.Time, limit time.Duration) (expired bool) {
	if o.since.IsZero() {
		o.since = began
	}
	pause, left := pool.Backoff{}.Pause(o.Failures), limit-time.Since(o.since)
	if left > 0 {
		pause = min(pause, left)
	}
	o.Cause = cause
	o.Failures++
	o.retryAt = time.Now().Add(pause)
	return left <= 0
}

// Resume stops the clock if nothing was tried for longer than limit, since the server may have
// worked meanwhile. Call it when a worker asks for a job.
func (o *Outage) Resume(limit time.Duration) {
	if o.Failures > 0 && time.Since(o.retryAt) > limit {
		o.since = time.Time{}
	}
}

// Wait waits out the backoff after the latest failure, and reports false if ctx is done.
func (o *Outage) Wait(ctx context.Context) bool {
	if o.Failures > 0 {
		select {
		case <-time.After(time.Until(o.retryAt)):
		case <-ctx.Done():
		}
	}
	return ctx.Err() == nil
}
