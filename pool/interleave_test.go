package pool_test

import (
	"context"
	"net"
	"os"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/internal/dialctx"
	"github.com/fdengine/fullduplex/internal/poolhook"
	"github.com/fdengine/fullduplex/pool"
)

// The tests in this file place an event between two steps of one call, where the ledger cannot.

// A connection is neither idle nor leased while Put or Lease checks it. An event that retires the pool's
// connections applies to it all the same.
func TestEventsReachAConnectionBetweenLeases(t *testing.T) {
	for name, event := range map[string]struct {
		happen func(*pool.Pool, *fakeRole)
		reason pool.Reason
	}{
		"Renew": {func(p *pool.Pool, _ *fakeRole) { p.Renew(0) }, pool.ReasonAge},
		"Close": {func(p *pool.Pool, _ *fakeRole) { _ = p.Close() }, pool.ReasonClosed},
		"Moved": {func(p *pool.Pool, r *fakeRole) { r.addr.Store("b.test:1"); p.Moved("b.test:1", false) }, pool.ReasonMoved},
	} {
		for _, during := range []string{"Put", "Lease"} {
			t.Run(name+" during "+during, func(t *testing.T) {
				synctest.Test(t, func(t *testing.T) {
					role, socket := newFakeRole("a.test:1"), new(faultyConn)
					p := faultyPool(t, new(peer), socket, pool.Options{Find: role.find})
					c := lease(t, p)

					if during == "Put" {
						socket.setDeadline = func(time.Time) error { event.happen(p, role); return nil }
						p.Put(c)
					} else {
						p.Put(c)
						socket.read = func([]byte) (int, error) { event.happen(p, role); return 0, os.ErrDeadlineExceeded }

						// A renewal's timer may fire only after the check. The lease then shows that it has expired.
						if next, err := p.Lease(t.Context()); err == nil && next.Conn == socket {
							require.True(t, reached(next.Expires()), "it is leased as if nothing had happened")
							p.Put(next)
						}
					}

					synctest.Wait()
					require.Equal(t, map[pool.Reason]uint64{event.reason: 1}, p.Stats().Removed)
				})
			})
		}
	}
}

// A Lease that has reserved room for a dial gives it back if the pool is closed first.
func TestCloseBeforeTheDialReleasesItsSlot(t *testing.T) {
	for _, detaches := range []bool{false, true} {
		synctest.Test(t, func(t *testing.T) {
			server, socket := new(peer), new(faultyConn)
			p := faultyPool(t, server, socket, pool.Options{})
			p.Put(lease(t, p))
			p.Expire(time.Now().Add(1))
			socket.closing = p.Close

			_, err := p.Lease(waitFor(t.Context(), detaches))
			require.ErrorIs(t, err, pool.ErrClosed)
			require.Equal(t, 1, server.dials())
			requireEmpty(t, p, server)
		})
	}
}

// waitFor returns ctx, or if detaches is set a context whose dial could become late.
func waitFor(ctx context.Context, detaches bool) context.Context {
	if detaches {
		return dialctx.Until(ctx, time.Now().Add(time.Hour))
	}
	return ctx
}

// requireEmpty checks that no socket is open, and that the pool counts and knows none.
func requireEmpty(t *testing.T, p *pool.Pool, server *peer) {
	t.Helper()
	synctest.Wait()
	require.Zero(t, server.open())
	require.Zero(t, p.Stats().Open)
	require.Zero(t, p.Stats().Ignored)
	require.False(t, poolhook.Of(p).Has(func(*pool.Conn) bool { return true }))
}

// A dial whose caller leaves after the last hook closes its connection, and releases its slot.
func TestCancelAtTheEndOfADialLeaksNothing(t *testing.T) {
	for _, when := range []string{"before the lease is recorded", "after the last check"} {
		t.Run(when, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				server, socket := new(peer), new(faultyConn)
				p := faultyPool(t, server, socket, pool.Options{Find: findAt("a.test:1")})
				p.Moved("a.test:1", false)

				ctx, cancel := context.WithCancel(t.Context())
				defer cancel()
				leave := func() { cancel(); time.Sleep(ms) }
				if when == "after the last check" {
					pool.AfterEstablish(p, leave)
				} else {
					socket.setDeadline = func(time.Time) error { leave(); return nil }
				}

				_, err := p.Lease(ctx)
				require.ErrorIs(t, err, context.Canceled)
				time.Sleep(time.Second)
				requireEmpty(t, p, server)
			})
		})
	}
}

// watchedContext calls onDone whenever the pool is about to wait for it.
type watchedContext struct {
	context.Context
	onDone func()
}

func (c watchedContext) Done() <-chan struct{} {
	c.onDone()
	return c.Context.Done()
}

// If a caller finds its dial finished and its context canceled, it has the connection or nobody has.
func TestCancelBesideAFinishedDialLeaksNothing(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		server := new(peer)
		p := newPool(t, pool.Options{DialFunc: server.dial})

		for range 30 { // the pool sees either event first
			ctx, cancel := context.WithCancel(t.Context())
			watched := watchedContext{ctx, func() {
				time.Sleep(ms)
				if server.open() > 0 {
					cancel()
				}
			}}

			if c, err := p.Lease(waitFor(watched, true)); err == nil {
				p.Remove(c, nil)
			}
			cancel()
			requireEmpty(t, p, server)
		}
	})
}

// A hook's socket can time out at the dial's deadline before the context does. That is still a dial timeout.
func TestErrorAtTheDeadlineIsADialTimeout(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := newPool(t, pool.Options{DialFunc: func(ctx context.Context, _, _ string) (net.Conn, error) {
			deadline, _ := ctx.Deadline()
			time.Sleep(time.Until(deadline))
			return nil, os.ErrDeadlineExceeded
		}})

		for range 50 { // either timer fires first
			_, err := p.Lease(t.Context())
			requireDialTimeout(t, err, pool.PhaseConnect)
		}
	})
}

// Once its caller has left, a dial starts no further hook, whatever the running one returns.
func TestCanceledDialStartsNoFurtherHook(t *testing.T) {
	for _, result := range []error{nil, dialctx.Again{Err: errBoom}} {
		synctest.Test(t, func(t *testing.T) {
			ctx, cancel := context.WithCancel(t.Context())
			defer cancel()
			server := new(peer)
			p := newPool(t, pool.Options{
				DialFunc:  server.dial,
				Handshake: func(context.Context, *pool.Dial) error { cancel(); return result },
				OnConnect: func(context.Context, *pool.Conn) error { t.Error("OnConnect runs"); return nil },
			})

			_, err := p.Lease(ctx)
			require.ErrorIs(t, err, context.Canceled)
			requireEmpty(t, p, server)
			require.Equal(t, 1, server.dials())
		})
	}
}

// Has and Evict see the idle and the leased connections, and Evict retires only those that match.
func TestControlsFindConnectionsByTheirSession(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var h fakeHandshake
		p := newPool(t, pool.Options{DialFunc: new(peer).dial, Handshake: h.handshake})
		conns := []*pool.Conn{lease(t, p), lease(t, p), lease(t, p), lease(t, p)}
		controls := poolhook.Of(p)
		has := func(session int) bool { return controls.Has(func(c *pool.Conn) bool { return c.Session == session }) }

		var readers sync.WaitGroup
		readers.Go(func() { has(1) })
		p.Put(conns[0])
		p.Put(conns[1])
		readers.Wait()

		controls.Evict(func(c *pool.Conn) bool { return c.Session == 1 || c.Session == 3 })
		require.Equal(t, []bool{false, true, true, true, false}, []bool{has(1), has(2), has(3), has(4), has(5)})
		require.True(t, conns[2].ShouldHandoff())
		require.False(t, conns[3].ShouldHandoff())
	})
}
