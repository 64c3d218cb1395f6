package pool_test

import (
	"context"
	"errors"
	"net"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/internal/dialctx"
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
					if _, err := p.Lease(dialctx.Until(t.Context(), time.Now().Add(time.Second))); err != context.DeadlineExceeded {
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

// leaseAfterSlowDials leases with a wait that is shorter than each handshake, until a Lease has
// another result than the end of its wait.
func leaseAfterSlowDials(t *testing.T, finish func(*pool.Dial) error) (c *pool.Conn, err error) {
	p := newPool(t, pool.Options{
		DialFunc: func(context.Context, string, string) (net.Conn, error) {
			client, _ := net.Pipe()
			return client, nil
		},
		Handshake: func(ctx context.Context, d *pool.Dial) error {
			select {
			case <-time.After(1500 * time.Millisecond):
				return finish(d)
			case <-ctx.Done():
				return ctx.Err()
			}
		},
	})
	for range 5 {
		if c, err = p.Lease(dialctx.Until(t.Context(), time.Now().Add(time.Second))); err != context.DeadlineExceeded {
			break
		}
	}
	if err == nil {
		t.Cleanup(func() { p.Remove(c, nil) })
	}
	return c, err
}

func TestLateDialKeepsWhatItsHandshakeReadAhead(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, err := leaseAfterSlowDials(t, func(d *pool.Dial) error { d.Conn.Unread = []byte("push"); return nil })
		require.NoError(t, err)
		require.Equal(t, "push", string(c.Unread))
	})
}

func TestLateDialReportsItsErrorToALaterLease(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		refused := errors.New("wrong password")
		_, err := leaseAfterSlowDials(t, func(*pool.Dial) error { return refused })
		require.ErrorIs(t, err, refused)
	})
}
