// Package ctxtime combines contexts with delays.
package ctxtime

import (
	"context"
	"time"
)

// Sleep waits for d or until ctx is done. It reports false if ctx is done.
func Sleep(ctx context.Context, d time.Duration) bool {
	select {
	case <-time.After(d):
	case <-ctx.Done():
	}
	return ctx.Err() == nil
}

// Outlive returns a context with the values of ctx that is canceled with cause d after ctx is done.
func Outlive(ctx context.Context, d time.Duration, cause error) (context.Context, context.CancelFunc) {
	later, cancel := context.WithCancelCause(context.WithoutCancel(ctx))
	stop := context.AfterFunc(ctx, func() {
		Sleep(later, d)
		cancel(cause)
	})
	return later, func() {
		stop()
		cancel(nil)
	}
}
