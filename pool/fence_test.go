package pool_test

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/internal/testrig/faults/tally"
	"github.com/fdengine/fullduplex/panics"
	"github.com/fdengine/fullduplex/pool"
)

func TestRemoveErrorDeterminesFencing(t *testing.T) {
	wrap := func(err error) error { return fmt.Errorf("reading: %w", &net.OpError{Op: "read", Err: err}) }
	for name, tc := range map[string]struct {
		why    error
		fence  bool
		reason pool.Reason
	}{
		"clean":            {nil, false, pool.ReasonClean},
		"end of file":      {wrap(io.EOF), false, pool.ReasonPeerClosed},
		"reset":            {wrap(os.NewSyscallError("read", syscall.ECONNRESET)), true, pool.ReasonPeerClosed},
		"broken pipe":      {wrap(syscall.EPIPE), true, pool.ReasonPeerClosed},
		"timeout":          {wrap(os.ErrDeadlineExceeded), true, pool.ReasonFailed},
		"kernel timeout":   {wrap(syscall.ETIMEDOUT), true, pool.ReasonFailed},
		"ctx":              {context.DeadlineExceeded, true, pool.ReasonFailed},
		"cut by us":        {wrap(net.ErrClosed), true, pool.ReasonFailed},
		"desync":           {errBoom, true, pool.ReasonFailed},
		"parser's EOF":     {io.ErrUnexpectedEOF, true, pool.ReasonFailed},
		"panic":            {&panics.Error{Boundary: "x", Value: 1}, true, pool.ReasonFailed},
		"panic with a EOF": {&panics.Error{Boundary: "x", Value: io.EOF}, true, pool.ReasonFailed},
	} {
		t.Run(name, func(t *testing.T) {
			s, n := &peer{}, &fakeHandshake{}
			p := newPool(t, pool.Options{DialFunc: s.dial, Handshake: n.handshake})
			a, b := lease(t, p), lease(t, p)
			p.Put(b)
			p.Remove(a, tc.why)
			require.Equal(t, map[pool.Reason]uint64{tc.reason: 1}, p.Stats().Removed)
			require.Equal(t, 1, s.open(), "Remove closes")
			c := lease(t, p)
			if !tc.fence {
				require.Equal(t, 2, c.Session, "nothing to fence: the idle connection is lent")
				return
			}
			require.Equal(t, 3, c.Session, "an idle connection would let the replay overtake the fence")
			require.Equal(t, []any{1}, n.lastFence())
			require.Zero(t, p.Stats().Fences)
			require.Equal(t, 2, lease(t, p).Session, "after the fence the idle ones are lent again")
		})
	}
}

func TestFencePendingUntilHandshakeSucceeds(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s, n := &peer{}, &fakeHandshake{}
		p := newPool(t, pool.Options{DialFunc: s.dial, Handshake: n.handshake})
		a := lease(t, p)
		b := lease(t, p)
		idle := lease(t, p)
		p.Put(idle)
		p.Remove(a, errBoom)
		n.failWith(errBoom)
		_, err := p.Lease(context.Background())
		require.ErrorIs(t, err, errBoom)
		require.Equal(t, []any{1}, n.lastFence())
		s.failWith(errBoom)
		_, err = p.Lease(context.Background())
		require.ErrorIs(t, err, errBoom)
		s.failWith(nil)
		p.Remove(b, errBoom)
		require.Equal(t, 2, p.Stats().Fences)
		n.failWith(nil)
		c := lease(t, p)
		require.Equal(t, []any{1, 2}, n.lastFence())
		require.Equal(t, 4, c.Session)
		d := lease(t, p)
		require.Equal(t, 3, d.Session)
		p.Remove(c, nil)
		p.Remove(d, nil)
		c = lease(t, p)
		require.Empty(t, n.lastFence())
		p.Put(c)
	})
}

func TestFenceAddedDuringHandshakeIsKept(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s, n := &peer{}, &fakeHandshake{}
		gate := make(chan struct{})
		p := newPool(t, pool.Options{DialFunc: s.dial, Handshake: func(ctx context.Context, d *pool.Dial) error {
			if ctx.Value(gateKey{}) != nil {
				<-gate
			}
			return n.handshake(ctx, d)
		}})
		a, b := lease(t, p), lease(t, p)
		p.Remove(a, errBoom)
		slow := leaseAsync(context.WithValue(context.Background(), gateKey{}, 1), p)
		synctest.Wait()
		p.Remove(b, errBoom)
		close(gate)
		got := <-slow
		require.NoError(t, got.err)
		require.Equal(t, []any{1}, n.lastFence(), "it began before the second Remove")
		require.Equal(t, 1, p.Stats().Fences)
		p.Put(got.c)
		c := lease(t, p)
		require.Equal(t, []any{2}, n.lastFence())
		p.Put(c)
	})
}

// If a session must be fenced and the pool is full, Lease closes one idle connection to make room
// for the dial. Otherwise it could wait forever.
func TestFullPoolClosesIdleConnToFence(t *testing.T) {
	for _, failWhenFull := range []bool{false, true} {
		synctest.Test(t, func(t *testing.T) {
			s, n := &peer{}, &fakeHandshake{}
			gate := make(chan struct{})
			p := newPool(t, pool.Options{
				DialFunc: s.dial, Size: 4, FailWhenFull: failWhenFull,
				Handshake: func(ctx context.Context, d *pool.Dial) error {
					if ctx.Value(gateKey{}) != nil {
						<-gate
						return errBoom
					}
					return n.handshake(ctx, d)
				},
			})
			a := lease(t, p)
			b := lease(t, p)
			c := lease(t, p)
			d := lease(t, p)
			p.Remove(a, errBoom)
			// This dial occupies the slot that Remove freed.
			slow := leaseAsync(context.WithValue(context.Background(), gateKey{}, 1), p)
			synctest.Wait()
			p.Put(b)
			p.Put(c)
			p.Put(d)
			e := lease(t, p)
			require.Equal(t, 5, e.Session)
			require.Equal(t, []any{1}, n.lastFence())
			require.Equal(t, uint64(1), p.Stats().Removed[pool.ReasonFence])
			require.Equal(t, 2, p.Stats().Idle)
			require.Equal(t, 4, s.maxOpen())
			require.Equal(t, 3, lease(t, p).Session, "the others are still there")
			require.Equal(t, 2, lease(t, p).Session)
			close(gate)
			require.ErrorIs(t, (<-slow).err, errBoom)
		})
	}
}

func TestWaiterCannotBypassPendingFence(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s, n := &peer{}, &fakeHandshake{}
		gate := make(chan struct{})
		p := newPool(t, pool.Options{
			DialFunc: s.dial, Size: 2,
			Handshake: func(ctx context.Context, d *pool.Dial) error {
				if ctx.Value(gateKey{}) != nil {
					<-gate
					return errBoom // this dial fails, so the fence stays pending
				}
				return n.handshake(ctx, d)
			},
		})
		a, b := lease(t, p), lease(t, p)
		p.Remove(a, errBoom)
		// This dial occupies the slot that Remove freed.
		slow := leaseAsync(context.WithValue(context.Background(), gateKey{}, 1), p)
		synctest.Wait()
		waiting := leaseAsync(context.Background(), p)
		synctest.Wait()
		require.Equal(t, 1, p.Stats().Waiting)
		p.Put(b)
		got := <-waiting
		require.NoError(t, got.err)
		require.Equal(t, 3, got.c.Session, "a fresh connection")
		require.Equal(t, []any{1}, n.lastFence())
		require.Equal(t, map[pool.Reason]uint64{pool.ReasonFailed: 1, pool.ReasonFence: 1}, p.Stats().Removed)
		require.Equal(t, 2, s.maxOpen())
		close(gate)
		require.ErrorIs(t, (<-slow).err, errBoom)
		p.Put(got.c)
	})
}

func TestEOFWithUnansweredRequestsIsFenced(t *testing.T) {
	var closed []bool
	s, n := &peer{}, &fakeHandshake{}
	p := newPool(t, pool.Options{DialFunc: s.dial, Handshake: func(ctx context.Context, d *pool.Dial) error {
		for i := range d.Fence {
			closed = append(closed, d.PeerClosed(i))
		}
		return n.handshake(ctx, d)
	}})
	a, b := lease(t, p), lease(t, p)
	a.MarkBroken()
	p.Remove(a, io.EOF)
	p.Remove(b, errBoom)
	p.Put(lease(t, p))
	require.Equal(t, []any{1, 2}, n.lastFence())
	require.Equal(t, []bool{true, false}, closed)
}

func TestPutOfBrokenConnectionFences(t *testing.T) {
	s, n := &peer{}, &fakeHandshake{}
	p := newPool(t, pool.Options{DialFunc: s.dial, Handshake: n.handshake})
	c := lease(t, p)
	c.MarkBroken()
	p.Put(c)
	require.Zero(t, s.open())
	p.Put(lease(t, p))
	require.Equal(t, []any{1}, n.lastFence())
}

func TestBrokenConnectionIsFencedHoweverItReturns(t *testing.T) {
	for name, release := range map[string]func(*pool.Pool, *pool.Conn){
		"marked by OnPut":        (*pool.Pool).Put,
		"removed without reason": func(p *pool.Pool, c *pool.Conn) { c.MarkBroken(); p.Remove(c, nil) },
	} {
		s, n := &peer{}, &fakeHandshake{}
		p := newPool(t, pool.Options{DialFunc: s.dial, Handshake: n.handshake, OnPut: func(c *pool.Conn) error {
			c.MarkBroken()
			return nil
		}})
		release(p, lease(t, p))
		require.Zero(t, s.open(), name)
		p.Put(lease(t, p))
		require.Equal(t, []any{1}, n.lastFence(), name)
	}
}

func TestExpireStopsReuseOnly(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s, n := &peer{}, &fakeHandshake{}
		p := newPool(t, pool.Options{DialFunc: s.dial, Handshake: n.handshake})
		held := lease(t, p)
		p.Put(lease(t, p))
		time.Sleep(time.Second)
		p.Expire(time.Now())
		require.False(t, held.ShouldHandoff())
		p.Put(held)
		p.Put(lease(t, p))
		require.Equal(t, 3, lease(t, p).Session)
		require.Equal(t, map[pool.Reason]uint64{pool.ReasonAge: 2}, p.Stats().Removed)
	})
}

func TestConnWithoutSessionIsNotFenced(t *testing.T) {
	s := &peer{}
	p := newPool(t, pool.Options{DialFunc: s.dial})
	p.Remove(lease(t, p), errors.New("desync"))
	require.Zero(t, p.Stats().Fences)
}

// Close forgets the lost sessions, and its cancel reaches a dial only later. Such a dial must not
// succeed, or a retry could overtake the request on a connection that nothing has fenced.
func TestDialFailsOnceThePoolIsClosed(t *testing.T) {
	for _, closeIn := range []pool.Phase{pool.PhaseCredentials, pool.PhaseHandshake, pool.PhaseOnConnect} {
		for _, lost := range []int{1, 10} {
			for range tally.Count(30, 100) { // the dial races with its cancel
				var p *pool.Pool // nil until the connections are lost
				var phases []pool.Phase
				enter := func(phase pool.Phase) error {
					if p == nil {
						return nil
					}
					phases = append(phases, phase)
					if phase == closeIn {
						return p.Close()
					}
					return nil
				}
				p, _ = afterLoss(t, lost, pool.Options{
					Credentials: func(context.Context) (string, string, error) { return "", "", enter(pool.PhaseCredentials) },
					OnConnect:   func(context.Context, *pool.Conn) error { return enter(pool.PhaseOnConnect) },
				}, func(context.Context, int64) error { return enter(pool.PhaseHandshake) })

				_, err := p.Lease(t.Context())
				require.ErrorIs(t, err, pool.ErrClosed, "closed in %s, %d lost", closeIn, lost)
				<-p.Done()
				require.NotEqual(t, []pool.Phase{pool.PhaseCredentials, pool.PhaseOnConnect}, phases, "OnConnect ran without a fence")
				require.Zero(t, p.Stats().Open)
			}
		}
	}
}

// Only a handshake can fence, and only a session. Any other loss leaves the idle connections in use.
func TestLossThatCannotBeFencedBlocksNothing(t *testing.T) {
	for name, o := range map[string]pool.Options{
		"no session":   {Handshake: func(context.Context, *pool.Dial) error { return nil }},
		"no handshake": {OnConnect: func(_ context.Context, c *pool.Conn) error { c.Session = 1; return nil }},
	} {
		synctest.Test(t, func(t *testing.T) {
			o.DialFunc = new(peer).dial
			p := newPool(t, o)
			idle, lost := lease(t, p), lease(t, p)
			p.Put(idle)

			p.Remove(lost, errBoom)
			require.Zero(t, p.Stats().Fences, name)
			require.Same(t, idle.Conn, lease(t, p).Conn, name)
		})
	}
}
