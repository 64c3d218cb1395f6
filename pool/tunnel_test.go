package pool_test

import (
	"context"
	"errors"
	"net"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/pool"
)

var errNoDeadlines = errors.New("deadlines are not supported")

// tunnel is a connection that does not support deadlines, like one opened through an SSH client.
type tunnel struct{ net.Conn }

func (tunnel) SetDeadline(time.Time) error      { return errNoDeadlines }
func (tunnel) SetReadDeadline(time.Time) error  { return errNoDeadlines }
func (tunnel) SetWriteDeadline(time.Time) error { return errNoDeadlines }

func tunneled(s *peer) func(context.Context, string, string) (net.Conn, error) {
	return func(ctx context.Context, n, a string) (net.Conn, error) {
		c, err := s.dial(ctx, n, a)
		return tunnel{c}, err
	}
}

func TestConnWithoutDeadlinesIsNotReused(t *testing.T) {
	s, n := &peer{}, &fakeHandshake{}
	p := newPool(t, pool.Options{
		DialFunc: tunneled(s), Handshake: n.handshake, Size: 1,
		OnConnect: func(_ context.Context, c *pool.Conn) error {
			go func() { _, _ = s.mu.remote[len(s.mu.remote)-1].Write([]byte("x")) }()
			_, err := c.Read(make([]byte, 1))
			return err
		},
		OnPut: func(*pool.Conn) error { return nil },
	})
	for i := range 3 {
		c := lease(t, p)
		require.Equal(t, i+1, c.Session)
		require.ErrorIs(t, c.SetReadDeadline(time.Time{}), errNoDeadlines)
		p.Put(c)
		require.Zero(t, s.open(), "nobody could look at it before lending it again")
		require.Empty(t, n.lastFence(), "its end was clean")
	}
	require.Equal(t, map[pool.Reason]uint64{pool.ReasonUnfit: 3}, p.Stats().Removed)
}

func TestDialTimeoutWorksWithoutDeadlines(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := &peer{}
		read := func(c *pool.Conn) error { _, err := c.Read(make([]byte, 1)); return err }
		for phase, o := range map[pool.Phase]pool.Options{
			pool.PhaseHandshake: {Handshake: func(_ context.Context, d *pool.Dial) error { return read(d.Conn) }},
			pool.PhaseOnConnect: {OnConnect: func(_ context.Context, c *pool.Conn) error { return read(c) }},
		} {
			o.DialFunc, o.DialTimeout = tunneled(s), 3*time.Second
			p := newPool(t, o)
			start := time.Now()
			_, err := p.Lease(context.Background())
			requireDialTimeout(t, err, phase)
			require.Equal(t, 3*time.Second, time.Since(start))
			synctest.Wait()
			require.Zero(t, s.open())
		}
		p := newPool(t, pool.Options{DialFunc: tunneled(s), OnPut: read})
		c := lease(t, p)
		start := time.Now()
		p.Put(c)
		require.Equal(t, 5*time.Second, time.Since(start), "a hook that hangs")
		require.Zero(t, s.open())
	})
}
