package redis

import (
	"context"
	"net"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/fdengine"
	"github.com/fdengine/fullduplex/internal/testrig/scripted"
)

func TestConcurrentShutdownsDrainOnceBeforeClosingPools(t *testing.T) {
	slow := scripted.Options{Script: func(*scripted.ServerConn, scripted.Request) scripted.Action {
		return scripted.Delay(10 * time.Millisecond)
	}}
	bubble(t, slow, Options{}, func(t *testing.T, r *rig) {
		ctx := context.Background()
		w := &completionLog{server: r.server}
		const n = 30
		for range n {
			require.NoError(t, r.Submit(ctx, Incr("n"), w))
		}
		var wg sync.WaitGroup
		for range 3 {
			wg.Go(func() {
				if _, err := r.Shutdown(ctx); err != nil {
					t.Errorf("%v", err)
				}
			})
		}
		wg.Wait()
		<-r.Done()
		require.Len(t, w.mu.errs, n)
		for i, err := range w.mu.errs {
			require.NoError(t, err)
			require.Positive(t, w.mu.conns[i], "its connection is not closed before")
		}
		require.Equal(t, n, r.server.Executed())
		require.Zero(t, r.Stats().Pool.Open)
		require.ErrorIs(t, r.Do(ctx, Echo("late")), fdengine.ErrClosed)
	})
}

// The report counts the calls that wait for a dedicated connection or dial one, but none that ended earlier.
func TestShutdownCountsCallsWithoutAConnectionAsUnsent(t *testing.T) {
	hang := func(ctx context.Context, _, _ string) (net.Conn, error) {
		<-ctx.Done()
		return nil, ctx.Err()
	}
	bubble(t, scripted.Options{}, Options{DialFunc: hang, Blocking: 1}, func(t *testing.T, r *rig) {
		brief, cancel := context.WithTimeout(bg, time.Millisecond)
		defer cancel()
		require.ErrorIs(t, r.Blocking(brief, NewCmd("BLPOP", "q", 0)), context.DeadlineExceeded)

		errs := make(chan error, 3)
		go func() { errs <- r.Blocking(bg, NewCmd("BLPOP", "q", 0)) }()
		go func() { errs <- r.Blocking(bg, NewCmd("BLPOP", "q", 0)) }()
		go func() { errs <- second(r.Lend(bg)) }()
		synctest.Wait()

		report, err := r.Shutdown(bg)
		require.NoError(t, err)
		for range cap(errs) {
			requireFate(t, fdengine.NotSent, <-errs)
		}
		require.Equal(t, fdengine.Report{NotSent: 3}, report)
	})
}
