package pool_test

import (
	"context"
	"net"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/pool"
)

// overdueContext is a context whose deadline has passed but whose timer has not fired yet.
type overdueContext struct{ context.Context }

func (overdueContext) Deadline() (time.Time, bool) { return time.Now().Add(-time.Second), true }

// A dial that fails after the caller's deadline returns context.DeadlineExceeded and is not counted
// as a dial failure, even if the socket timed out before the context's timer fired.
func TestCallerDeadlineDetectedBeforeTimer(t *testing.T) {
	s := &peer{}
	s.failWith(errBoom)
	p := newPool(t, pool.Options{DialFunc: s.dial})
	_, err := p.Lease(overdueContext{context.Background()})
	require.ErrorIs(t, err, context.DeadlineExceeded)
	require.Empty(t, p.Stats().DialFailures)
}

func TestSocketOptionErrorFailsDial(t *testing.T) {
	addr := listen(t, drain)
	closed := func(ctx context.Context, n, a string) (net.Conn, error) {
		c, err := (&net.Dialer{}).DialContext(ctx, n, a)
		if err == nil {
			err = c.Close()
		}
		return c, err
	}
	empty := func(context.Context, string, string) (net.Conn, error) { return new(net.TCPConn), nil }
	for _, alive := range []time.Duration{0, -1} {
		for name, tc := range map[string]struct {
			dial func(context.Context, string, string) (net.Conn, error)
			want error
		}{"closed": {closed, net.ErrClosed}, "without a descriptor": {empty, syscall.EINVAL}} {
			p := newPool(t, pool.Options{Addr: addr, DialFunc: tc.dial, KeepAlive: alive})
			_, err := p.Lease(context.Background())
			var de *pool.DialError
			require.ErrorAs(t, err, &de, name)
			require.Equal(t, pool.PhaseConnect, de.Phase)
			require.ErrorIs(t, err, tc.want)
			require.Zero(t, p.Stats().Open)
		}
	}
}

// If the pool is closed just as a waiting Lease is canceled, Lease returns the error of the earlier
// event and leaves no slot of the pool occupied.
func TestCancelDuringCloseLeaksNoSlot(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		for i := range 20 {
			s := &peer{}
			p := newPool(t, pool.Options{DialFunc: s.dial, Size: 1})
			held := lease(t, p)
			ctx, cancel := context.WithCancel(context.Background())
			got := leaseAsync(ctx, p)
			synctest.Wait()
			want := context.Canceled
			if i%2 == 0 {
				cancel()
				require.NoError(t, p.Close())
			} else {
				want = pool.ErrClosed
				require.NoError(t, p.Close())
				cancel()
			}
			require.Equal(t, want, (<-got).err, "what came first")
			p.Put(held)
			<-p.Done()
			require.Zero(t, p.Stats().Open)
			require.Zero(t, s.open())
		}
	})
}
