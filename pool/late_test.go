package pool_test

import (
	"context"
	"net"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/internal/dialwait"
	"github.com/fdengine/fullduplex/pool"
)

// Callers that keep giving up have at most two dials each, and Close ends those that are late.
func TestLateDialsAreBoundedAndEndAtClose(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const callers = 5
		var running atomic.Int32
		p := newPool(t, pool.Options{Size: 1000, DialTimeout: time.Hour, DialFunc: func(ctx context.Context, _, _ string) (net.Conn, error) {
			running.Add(1)
			defer running.Add(-1)
			<-ctx.Done()
			return nil, ctx.Err()
		}})
		var wg sync.WaitGroup
		for range callers {
			wg.Go(func() {
				for range 20 {
					if _, err := p.Lease(dialwait.Until(t.Context(), time.Now().Add(time.Second))); err != context.DeadlineExceeded {
						t.Error(err)
					}
				}
			})
		}
		time.Sleep(19500 * time.Millisecond)
		require.EqualValues(t, 2*callers, running.Load())
		wg.Wait()
		synctest.Wait()
		require.EqualValues(t, callers, running.Load())
		start := time.Now()
		require.NoError(t, p.Close())
		<-p.Done()
		require.Zero(t, time.Since(start))
		require.Zero(t, p.Stats().Open)
	})
}
