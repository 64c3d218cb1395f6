package pool_test

import (
	"crypto/tls"
	"net"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/pool"
)

// gateKey is a context key that tells a test's handshake to block until the test releases it.
type gateKey struct{}

type exactPipe struct{ net.Conn }

func (exactPipe) ExactWrite() bool { return true }

func TestExactWriteByConnectionType(t *testing.T) {
	near, far := net.Pipe()
	defer far.Close()
	defer near.Close()
	now := time.Now()
	require.False(t, pool.NewConn(near, near, now).ExactWrite())
	e := exactPipe{near}
	require.True(t, pool.NewConn(e, e, now).ExactWrite())
	require.False(t, pool.NewConn(tls.Client(e, nil), e, now).ExactWrite(), "a layer over the socket")
	require.Equal(t, now, pool.NewConn(e, near, now).Created())
}

func TestConnFromNewConnHasNoOwner(t *testing.T) {
	near, far := net.Pipe()
	defer far.Close()
	c := pool.NewConn(near, near, time.Now())
	require.Nil(t, c.Owner())
	require.False(t, c.ShouldHandoff())
	c.MarkHandoff()
	require.True(t, c.ShouldHandoff())
	require.NoError(t, c.Abort())

	p := newPool(t, pool.Options{DialFunc: (&peer{}).dial})
	p.Put(c)
	p.Remove(c, nil)
	p.Put(nil)
	require.Equal(t, uint64(3), p.Stats().Ignored)
	require.Zero(t, p.Stats().Open)
	own := lease(t, p)
	require.Same(t, p, own.Owner())
	own.Owner().Put(own)
}

// Setting a deadline must not allocate, because the engine sets one for every write.
func TestSetDeadlineDoesNotAllocate(t *testing.T) {
	c, err := net.Dial("tcp", listen(t, drain))
	require.NoError(t, err)
	defer c.Close()
	conn, at := pool.NewConn(c, c, time.Now()), time.Now().Add(time.Hour)
	require.Zero(t, testing.AllocsPerRun(100, func() { _ = conn.SetWriteDeadline(at) }))
}

func TestExpireByOnlyShortensTheLife(t *testing.T) {
	now := time.Now()
	c := pool.NewConn(nil, nil, now)
	for _, step := range []struct{ by, want time.Duration }{{2, 2}, {3, 2}, {1, 1}} {
		c.ExpireBy(now.Add(step.by))
		require.Equal(t, now.Add(step.want), c.Expires())
	}
}
