package pool_test

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/internal/poolhook"
	"github.com/fdengine/fullduplex/pool"
)

func TestLostConnectionIsReplacedByADial(t *testing.T) {
	for name, test := range map[string]struct {
		dialErr        error
		takes, timeout time.Duration
		wait           time.Duration // includes 1 ms for the check of an idle connection
		first, later   string
		killed         int
	}{
		"connects":       {nil, 40 * ms, time.Hour, 40 * ms, "new", "new", 0},
		"fails":          {errBoom, 40 * ms, time.Hour, 41 * ms, "old", "old", 3},
		"slow":           {nil, 2 * time.Second, time.Hour, 1001 * ms, "old", "new", 3},
		"short deadline": {nil, 80 * ms, 100 * ms, 51 * ms, "old", "new", 3},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				server := new(peer)
				session := "old"
				p := newPool(t, pool.Options{Size: 8, DialFunc: server.dial, Handshake: func(ctx context.Context, d *pool.Dial) error {
					d.Conn.Session = session
					if session == "old" {
						return nil
					}
					_ = sleep(ctx, test.takes)
					return test.dialErr
				}})
				killed := 0
				poolhook.Of(p).SetKiller(poolhook.Killer[*pool.Conn]{Kill: func(_ context.Context, lost []*pool.Conn) poolhook.KillResult {
					killed += len(lost)
					return poolhook.Killed
				}})

				lost := []*pool.Conn{lease(t, p), lease(t, p), lease(t, p)}
				p.Put(lease(t, p))
				for _, c := range lost {
					p.Remove(c, errBoom)
				}
				session = "new"
				time.Sleep(ms)

				ctx, cancel := context.WithTimeout(t.Context(), test.timeout)
				defer cancel()
				began := time.Now()
				c, err := p.Lease(ctx)
				require.NoError(t, err)
				require.Equal(t, test.first, c.Session)
				require.Equal(t, test.wait, time.Since(began))
				require.Equal(t, test.killed, killed)
				p.Put(c)

				time.Sleep(test.takes)
				require.Equal(t, test.later, lease(t, p).Session)
				require.Equal(t, 5, server.dials(), "one caller needs one replacement")
			})
		})
	}
}

func TestACanceledReplacementIsNotRepeated(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		server := new(peer)
		p := newPool(t, pool.Options{Size: 8, DialFunc: server.dial, Handshake: func(ctx context.Context, _ *pool.Dial) error {
			return sleep(ctx, 3*time.Second)
		}})
		poolhook.Of(p).SetKiller(poolhook.Killer[*pool.Conn]{Kill: killAll})
		lost, idle := lease(t, p), lease(t, p)
		p.Put(idle)
		p.Remove(lost, errBoom)

		for _, want := range []error{context.Canceled, nil} {
			ctx, cancel := context.WithCancel(t.Context())
			time.AfterFunc(500*ms, cancel)
			_, err := p.Lease(ctx)
			require.ErrorIs(t, err, want)
		}
		require.Equal(t, 3, server.dials())
	})
}

// The wait for a replacement may be what makes its caller time out. If that counted as a loss, the next
// caller would wait and time out too, and so on.
func TestLossAfterAReplacementDelaysNoCaller(t *testing.T) {
	for name, dial := range map[string]time.Duration{"in time": 40 * ms, "late": time.Minute} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				server := new(peer)
				var takes time.Duration
				p := newPool(t, pool.Options{Size: 8, DialFunc: server.dial, Handshake: func(ctx context.Context, _ *pool.Dial) error {
					return sleep(ctx, takes)
				}})
				poolhook.Of(p).SetKiller(poolhook.Killer[*pool.Conn]{Kill: killAll})
				for _, c := range []*pool.Conn{lease(t, p), lease(t, p), lease(t, p), lease(t, p), lease(t, p)} {
					p.Put(c)
				}
				takes = dial
				time.Sleep(ms)

				// The third lease has not waited, so its loss counts again.
				for i, dials := range []int{5, 6, 6, 7} {
					c := lease(t, p)
					require.Equal(t, dials, server.dials(), "lease %d", i+1)
					p.Remove(c, context.DeadlineExceeded)
				}
			})
		})
	}
}

// A replacement is dialed only for a loss, for a caller that can use it, and within Size.
func TestReplacementIsDialedOnlyIfDue(t *testing.T) {
	background := func(context.Context) context.Context { return context.Background() }
	canceled := func(context.Context) context.Context {
		ctx, cancel := context.WithCancel(context.Background())
		cancel()
		return ctx
	}

	for name, test := range map[string]struct {
		why   error
		ctx   func(ofHook context.Context) context.Context
		dials int
	}{
		"a loss":            {errBoom, background, 1},
		"a clean end":       {nil, background, 0},
		"a canceled caller": {errBoom, canceled, 0},
		"a hook's lease":    {errBoom, context.WithoutCancel, 0},
	} {
		synctest.Test(t, func(t *testing.T) {
			server := new(peer)
			var ofHook context.Context
			p := newPool(t, pool.Options{DialFunc: server.dial, OnConnect: func(ctx context.Context, _ *pool.Conn) error {
				ofHook = ctx
				return nil
			}})
			poolhook.Of(p).SetKiller(poolhook.Killer[*pool.Conn]{Kill: killAll})
			idle, lost := lease(t, p), lease(t, p)
			p.Put(idle)
			p.Remove(lost, test.why)

			_, _ = p.Lease(test.ctx(ofHook))
			synctest.Wait()
			require.Equal(t, 2+test.dials, server.dials(), name)
			require.Equal(t, server.open(), p.Stats().Open, name)
		})
	}
}

func TestReplacementStaysWithinSize(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		server := new(peer)
		p := newPool(t, pool.Options{Size: 2, DialFunc: server.dial})
		poolhook.Of(p).SetKiller(poolhook.Killer[*pool.Conn]{Kill: killAll})
		old, lost := lease(t, p), lease(t, p)

		// The waiter takes the slot of the lost connection, and does not count as its replacement.
		waiter := leaseAsync(t.Context(), p)
		synctest.Wait()
		p.Remove(lost, errBoom)
		require.NoError(t, (<-waiter).err)
		p.Put(old)

		require.Same(t, old.Conn, lease(t, p).Conn)
		require.Equal(t, 2, server.maxOpen())
	})
}
