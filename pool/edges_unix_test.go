//go:build linux || darwin

package pool_test

import (
	"context"
	"io"
	"net"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"golang.org/x/sys/unix"

	"github.com/fdengine/fullduplex/pool"
)

// waitEvent blocks until c has data, an EOF or an error to read. Unlike waitReadable it only polls,
// so it does not clear a pending socket error.
func waitEvent(t *testing.T, c net.Conn) {
	t.Helper()
	rc, err := c.(syscall.Conn).SyscallConn()
	require.NoError(t, err)
	require.NoError(t, rc.Read(func(fd uintptr) bool {
		// Poll explicitly, because an event from before this call causes no further wakeup.
		at := []unix.PollFd{{Fd: int32(fd), Events: unix.POLLIN}}
		n, err := unix.Poll(at, 0)
		return err == nil && n > 0
	}))
}

func TestLeaseSkipsResetOrClosedSocket(t *testing.T) {
	for name, disrupt := range map[string]func(t *testing.T, near, far net.Conn){
		"reset": func(t *testing.T, near, far net.Conn) {
			require.NoError(t, far.(*net.TCPConn).SetLinger(0))
			require.NoError(t, far.Close())
			waitEvent(t, near)
		},
		"closed": func(t *testing.T, near, _ net.Conn) { require.NoError(t, near.Close()) },
	} {
		t.Run(name, func(t *testing.T) {
			server := make(chan net.Conn, 2)
			var near net.Conn
			p := newPool(t, pool.Options{
				Addr: listen(t, func(c net.Conn) { server <- c; drain(c) }),
				DialFunc: func(ctx context.Context, n, a string) (c net.Conn, err error) {
					c, err = (&net.Dialer{}).DialContext(ctx, n, a)
					if near == nil {
						near = c
					}
					return c, err
				},
			})
			c := lease(t, p)
			p.Put(c)
			disrupt(t, near, <-server)
			next := lease(t, p)
			require.NotSame(t, near, next.Conn)
			require.Equal(t, uint64(2), p.Stats().Dials)
			want := map[string]pool.Reason{"reset": pool.ReasonPeerClosed, "closed": pool.ReasonUnfit}
			require.Equal(t, map[pool.Reason]uint64{want[name]: 1}, p.Stats().Removed)
			p.Put(next)
		})
	}
}

// readCountingConn is a TCP connection that counts reads and rejects read deadlines, but can still
// be peeked. Its Close does nothing, so that a test can read the remaining data afterwards.
type readCountingConn struct {
	*net.TCPConn
	reads *int // counts calls of Read and SetReadDeadline
}

func (w readCountingConn) Read(b []byte) (int, error) { *w.reads++; return w.TCPConn.Read(b) }
func (w readCountingConn) SetReadDeadline(time.Time) error {
	*w.reads++
	return errNoDeadlines
}
func (w readCountingConn) Close() error { return nil }

func TestPeekNeedsNoReadOrDeadline(t *testing.T) {
	server := make(chan net.Conn, 2)
	reads := 0
	p := newPool(t, pool.Options{
		Addr: listen(t, func(c net.Conn) { server <- c; drain(c) }),
		DialFunc: func(ctx context.Context, n, a string) (net.Conn, error) {
			c, err := (&net.Dialer{}).DialContext(ctx, n, a)
			if err != nil {
				return nil, err
			}
			t.Cleanup(func() { _ = c.Close() })
			return readCountingConn{c.(*net.TCPConn), &reads}, nil
		},
	})
	first := lease(t, p)
	for range 3 {
		p.Put(first)
		first = lease(t, p)
	}
	require.Equal(t, uint64(3), p.Stats().Reuses)
	p.Put(first)
	_, err := (<-server).Write([]byte("stray"))
	require.NoError(t, err)
	waitEvent(t, first.Conn)
	p.Put(lease(t, p))
	require.Equal(t, map[pool.Reason]uint64{pool.ReasonStray: 1}, p.Stats().Removed)
	require.Zero(t, reads)
	all := make([]byte, 5)
	_, err = io.ReadFull(first.Conn, all)
	require.NoError(t, err)
	require.Equal(t, "stray", string(all))
}

// Quiet is false once the peer has sent data or closed the socket, and true for what is no socket.
func TestQuietByStateOfThePeer(t *testing.T) {
	for name, act := range map[string]func(net.Conn){
		"data":  func(c net.Conn) { _, _ = c.Write([]byte("x")); drain(c) },
		"close": func(net.Conn) {},
	} {
		addr := listen(t, func(c net.Conn) { _, _ = c.Read(make([]byte, 1)); act(c) })
		p := newPool(t, pool.Options{Addr: addr})
		c := lease(t, p)
		require.True(t, c.Quiet(), name)

		_, err := c.Write([]byte("x"))
		require.NoError(t, err)
		waitEvent(t, c.Conn)
		require.False(t, c.Quiet(), name)
		p.Remove(c, nil)
	}

	require.True(t, lease(t, newPool(t, pool.Options{DialFunc: new(peer).dial})).Quiet())
}
