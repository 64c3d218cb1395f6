package cluster

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
)

// The SentinelOptions.Listen callback receives the poller's own context, and may pass it to Find.
// That must not link the poller's dial trace to itself, or the trace's Explain method would loop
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
