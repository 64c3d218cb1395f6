// Package dialwait lets a caller of pool.Pool.Lease limit its wait without limiting the dial, which
// a context's deadline would. The limit is passed in the context, so it reaches the pool through
// any Leaser that wraps it.
package dialwait

import (
	"context"
	"time"
)

// Fallback limits a dial that has outlasted its caller's wait and may have no timeout of its own.
const Fallback = 30 * time.Second

type key struct{}

// Until returns a context with which Lease returns context.DeadlineExceeded at the time end, and
// keeps its dial running for a later Lease. The zero time means no limit.
func Until(ctx context.Context, end time.Time) context.Context {
	return context.WithValue(ctx, key{}, end)
}

// End returns the time given to Until, or the zero time.
func End(ctx context.Context) time.Time {
	end, _ := ctx.Value(key{}).(time.Time)
	return end
}
