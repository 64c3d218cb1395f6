package cluster

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
)

// The SentinelOptions.Listen callback receives the context of the goroutine that polls the
// Sentinels, and may pass it to Find. Find links the dialctx.Trace in its context to that
// goroutine's Trace. Here both are the same, and a link to itself would make Trace.Explain loop
// forever.
func TestWaitWithThePollersOwnContext(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var p poller[string]
		p.poll = func(ctx context.Context) (string, time.Duration, error) { <-ctx.Done(); return "", 0, ctx.Err() }
		p.pace = func() (gap, jitter time.Duration) { return 0, 0 }
		p.start()
		defer func() { p.cancel(); <-p.done }()
		ctx, cancel := context.WithTimeout(p.ctx, time.Second)
		defer cancel()
		_, err := p.wait(ctx, false)
		require.Equal(t, context.DeadlineExceeded, p.trace.Explain(err))
	})
}
