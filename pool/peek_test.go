package pool_test

import (
	"context"
	"net"
	"path/filepath"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/internal/testrig/memnet"
	"github.com/fdengine/fullduplex/pool"
)

func TestLeaseSkipsClosedOrReadableConn(t *testing.T) {
	for name, tc := range map[string]struct {
		disrupt func(net.Conn)
		reason  pool.Reason
	}{
		"closed":     {func(c net.Conn) { _ = c.Close() }, pool.ReasonPeerClosed},
		"reset":      {func(c net.Conn) { _ = c.(*net.TCPConn).SetLinger(0); _ = c.Close() }, pool.ReasonPeerClosed},
		"stray byte": {func(c net.Conn) { _, _ = c.Write([]byte("+")) }, pool.ReasonStray},
	} {
		t.Run(name, func(t *testing.T) {
			server := make(chan net.Conn, 4)
			addr := listen(t, func(c net.Conn) { server <- c; drain(c) })
			p := newPool(t, pool.Options{Addr: addr})
			a := lease(t, p)
			disrupted := <-server
			b, c := lease(t, p), lease(t, p)
			p.Put(c)
			p.Put(b)
			p.Put(a)
			tc.disrupt(disrupted)
			waitReadable(t, a.Conn)
			got := lease(t, p)
			require.Equal(t, b.Conn, got.Conn, "the next idle one")
			require.Equal(t, map[pool.Reason]uint64{tc.reason: 1}, p.Stats().Removed)
			require.Equal(t, 2, p.Stats().Open)
			p.Put(got)
		})
	}
}

func TestLeaseDialsIfAllIdleConnsAreDead(t *testing.T) {
	server := make(chan net.Conn, 4)
	addr := listen(t, func(c net.Conn) { server <- c; drain(c) })
	p := newPool(t, pool.Options{Addr: addr, Size: 2})
	a, b := lease(t, p), lease(t, p)
	p.Put(a)
	p.Put(b)
	require.NoError(t, (<-server).Close())
	require.NoError(t, (<-server).Close())
	waitReadable(t, a.Conn)
	waitReadable(t, b.Conn)
	p.Put(lease(t, p))
	require.Equal(t, uint64(3), p.Stats().Dials)
	require.Equal(t, 1, p.Stats().Open)
}

// The clock is virtual, since on a busy machine the read's deadline can pass before the read begins.
func TestNonSocketIsCheckedByShortRead(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		server := make(chan net.Conn, 3)
		p := newPool(t, pool.Options{DialFunc: func(context.Context, string, string) (net.Conn, error) {
			near, far := memnet.Pipe(memnet.Options{})
			server <- far
			return near, nil
		}})
		closed := lease(t, p)
		require.NoError(t, (<-server).Close())
		stray := lease(t, p)
		_, err := (<-server).Write([]byte("+"))
		require.NoError(t, err)
		quiet := lease(t, p)
		p.Put(quiet)
		p.Put(stray)
		p.Put(closed)
		began := time.Now()
		got := lease(t, p)
		require.Equal(t, time.Millisecond, time.Since(began), "only the quiet connection's read waits")
		require.Same(t, quiet.Conn, got.Conn)
		require.Equal(t, map[pool.Reason]uint64{pool.ReasonPeerClosed: 1, pool.ReasonStray: 1}, p.Stats().Removed)
		p.Put(got)
	})
}

func TestUnixSocketIsReusedAndPeeked(t *testing.T) {
	path := filepath.Join(t.TempDir(), "s")
	l, err := net.Listen("unix", path)
	require.NoError(t, err)
	server := make(chan net.Conn, 2)
	serveOn(t, l, func(c net.Conn) { server <- c; drain(c) })
	p := newPool(t, pool.Options{Network: "unix", Addr: path})
	c, err := p.Lease(context.Background())
	require.NoError(t, err)
	require.IsType(t, (*net.UnixConn)(nil), c.Conn)
	p.Put(c)
	c = lease(t, p)
	require.Equal(t, uint64(1), p.Stats().Reuses)
	p.Put(c)
	require.NoError(t, (<-server).Close())
	waitReadable(t, c.Conn)
	p.Put(lease(t, p))
	require.Equal(t, uint64(2), p.Stats().Dials)
}
