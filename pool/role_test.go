package pool_test

import (
	"context"
	"crypto/tls"
	"net"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/internal/dialctx"
	"github.com/fdengine/fullduplex/pool"
)

func findAt(addr string) func(context.Context, bool) (string, error) {
	return func(context.Context, bool) (string, error) { return addr, nil }
}

// fakeRole provides an Options.Find hook that returns an address which the test can change.
type fakeRole struct{ addr atomic.Value }

func newFakeRole(addr string) *fakeRole {
	r := new(fakeRole)
	r.addr.Store(addr)
	return r
}

func (r *fakeRole) find(context.Context, bool) (string, error) { return r.addr.Load().(string), nil }

func TestFindIsCalledForEveryDial(t *testing.T) {
	s, r := &peer{}, newFakeRole("a.test:1")
	p := newPool(t, pool.Options{Find: r.find, DialFunc: s.dial})
	c := lease(t, p)
	require.Equal(t, "a.test:1", c.Addr())
	p.Remove(c, errBoom)
	r.addr.Store("b.test:1")
	c = lease(t, p)
	require.Equal(t, "b.test:1", c.Addr())
	p.Put(c)
	require.Equal(t, "b.test:1", lease(t, p).Addr(), "an idle connection keeps its address")
}

func TestFindErrorIsReturnedByLease(t *testing.T) {
	s := &peer{}
	p := newPool(t, pool.Options{DialFunc: s.dial, Find: func(context.Context, bool) (string, error) { return "", errBoom }})
	_, err := p.Lease(context.Background())
	var de *pool.DialError
	require.ErrorAs(t, err, &de)
	require.Equal(t, pool.PhaseFind, de.Phase)
	require.Equal(t, errBoom.Error(), err.Error())
	require.Zero(t, s.dials())
	require.Zero(t, p.Stats().Open)
}

func TestMovedClosesIdleAndMarksLeased(t *testing.T) {
	s, r := &peer{}, newFakeRole("old.test:1")
	p := newPool(t, pool.Options{Find: r.find, DialFunc: s.dial})
	lent, idle := lease(t, p), lease(t, p)
	p.Put(idle)
	moves := p.Moves()
	p.Moved("old.test:1", false)
	require.False(t, lent.ShouldHandoff(), "it is there already")

	p.Moved("new.test:1", false)
	<-moves
	require.True(t, lent.ShouldHandoff())
	require.Equal(t, 1, s.open(), "the idle one is closed")
	p.Put(lent)
	require.Zero(t, s.open())
	require.Equal(t, map[pool.Reason]uint64{pool.ReasonMoved: 1, pool.ReasonHandoff: 1}, p.Stats().Removed)
}

func TestMovedWithAbortClosesLeasedConns(t *testing.T) {
	s, r := &peer{}, newFakeRole("old.test:1")
	p := newPool(t, pool.Options{Find: r.find, DialFunc: s.dial})
	c := lease(t, p)
	p.Moved("new.test:1", true)
	_, err := c.Read(make([]byte, 1))
	require.Error(t, err)
	p.Remove(c, err)
}

// Moved cancels a dial to the old address, and the next Lease connects to the new one. A suspended
// server accepts connections but never replies, so the dial would otherwise last until DialTimeout.
func TestMovedCancelsDialToOldAddress(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s, r := &peer{}, newFakeRole("stopped.test:1")
		p := newPool(t, pool.Options{Find: r.find, DialTimeout: time.Hour, DialFunc: func(ctx context.Context, n, a string) (net.Conn, error) {
			if a == "stopped.test:1" {
				return blackHole(ctx, n, a)
			}
			return s.dial(ctx, n, a)
		}})
		began, got := time.Now(), leaseAsync(context.Background(), p)
		synctest.Wait()
		r.addr.Store("new.test:1")
		p.Moved("new.test:1", false)
		require.ErrorContains(t, (<-got).err, "canceled by a failover")
		require.Zero(t, time.Since(began), "not after the dial timeout")
		require.Equal(t, "new.test:1", lease(t, p).Addr())
	})
}

func TestFenceAppliesOnlyToItsAddress(t *testing.T) {
	s := &peer{}
	r := newFakeRole("a.test:1")
	n := &fakeHandshake{}
	p := newPool(t, pool.Options{Find: r.find, DialFunc: s.dial, Handshake: n.handshake})
	p.Remove(lease(t, p), errBoom)
	r.addr.Store("b.test:1")
	c := lease(t, p)
	require.Empty(t, n.lastFence())
	require.Zero(t, p.Stats().Fences, "what was sent to the other server is not in the way here")
	p.Remove(c, errBoom)
	p.Put(lease(t, p))
	require.Equal(t, []any{2}, n.lastFence())
}

func TestTLSServerNameComesFromFind(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		names := make(chan string, 1)
		p := newPool(t, pool.Options{Find: findAt("found.test:7"), TLS: &tls.Config{}, DialFunc: func(context.Context, string, string) (net.Conn, error) {
			near, far := net.Pipe()
			go func() {
				_ = tls.Server(far, &tls.Config{GetCertificate: func(h *tls.ClientHelloInfo) (*tls.Certificate, error) {
					names <- h.ServerName
					return nil, errBoom
				}}).HandshakeContext(context.Background())
				_ = far.Close()
			}()
			return near, nil
		}})
		_, err := p.Lease(context.Background())
		require.Error(t, err)
		require.Equal(t, "found.test", <-names)
	})
}

func TestFindIsNotifiedOfFailures(t *testing.T) {
	s := &peer{}
	var asked []bool
	p := newPool(t, pool.Options{DialFunc: s.dial, Find: func(_ context.Context, failed bool) (string, error) {
		asked = append(asked, failed)
		return "a.test:1", nil
	}})
	first, second := lease(t, p), lease(t, p)
	p.Remove(first, errBoom)
	first = lease(t, p)
	s.failWith(errBoom)
	_, err := p.Lease(context.Background())
	require.Error(t, err)
	_, err = p.Lease(context.Background())
	require.Error(t, err)
	s.failWith(nil)
	for _, c := range []*pool.Conn{first, second, lease(t, p)} {
		p.Remove(c, nil)
	}
	p.Put(lease(t, p))
	require.Equal(t, []bool{false, false, true, false, true, true, false}, asked)
}

func TestEvictSparesNewerConnections(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := &peer{}
		p := newPool(t, pool.Options{DialFunc: s.dial, Size: 3})
		lent, idle := lease(t, p), lease(t, p)
		time.Sleep(time.Second)
		newer := lease(t, p)
		p.Put(idle)
		p.Evict(newer.Created())
		require.Equal(t, 2, s.open())
		require.True(t, lent.ShouldHandoff())
		require.False(t, newer.ShouldHandoff())
		p.Put(lent)
		p.Put(newer)
		require.Equal(t, 1, s.open())
	})
}

// The result of Find must not replace an address that was reported after that Find began.
func TestSlowFindYieldsToNewerAddress(t *testing.T) {
	for name, report := range map[string]func(*testing.T, *pool.Pool){
		"Moved":        func(_ *testing.T, p *pool.Pool) { p.Moved("new.test:1", true) },
		"another Find": func(t *testing.T, p *pool.Pool) { p.Put(lease(t, p)) },
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				var calls atomic.Int32
				resume := make(chan struct{})
				p := newPool(t, pool.Options{DialFunc: new(peer).dial, Find: func(context.Context, bool) (string, error) {
					if calls.Add(1) > 1 {
						return "new.test:1", nil
					}
					<-resume
					return "old.test:1", nil
				}})
				slow := leaseAsync(t.Context(), p)
				synctest.Wait()
				report(t, p)
				moves := p.Moves()
				close(resume)
				got := <-slow
				require.NoError(t, got.err)
				defer p.Put(got.c)
				require.Equal(t, "new.test:1", got.c.Addr())
				select {
				case <-moves:
					t.Error("the pool changed its address again")
				default:
				}
			})
		})
	}
}

// The error of Find names no address, even if the same dial has had one before.
func TestFindErrorOfARedialHasNoAddr(t *testing.T) {
	server := new(peer)
	p := newPool(t, pool.Options{
		Find: func(context.Context, bool) (string, error) {
			if server.dials() > 0 {
				return "", errBoom
			}
			return "a.test:1", nil
		},
		DialFunc:  server.dial,
		Handshake: func(context.Context, *pool.Dial) error { return dialctx.Again{Err: errBoom} },
	})

	_, err := p.Lease(t.Context())
	require.Equal(t, &pool.DialError{Phase: pool.PhaseFind, Err: errBoom}, err)
}

// A holder that has stopped waiting is no evidence against the cached address.
func TestFindIsNotNotifiedOfContextErrors(t *testing.T) {
	for _, why := range []error{context.Canceled, context.DeadlineExceeded} {
		p := newPool(t, pool.Options{DialFunc: new(peer).dial, Find: func(_ context.Context, failed bool) (string, error) {
			if failed {
				t.Errorf("Find is told of a failure after %v", why)
			}
			return "a.test:1", nil
		}})

		p.Remove(lease(t, p), why)
		lease(t, p)
	}
}
