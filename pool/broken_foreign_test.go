package pool_test

import (
	"context"
	"net"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/pool"
)

// typedNil returns a non-nil error that holds a nil pointer, so its Unwrap and Timeout methods
// panic. A hook returns such an error if it declares its error variable with a concrete type.
func typedNil() error { return (*net.OpError)(nil) }

// A connection's slot in the pool is released even if the error from OnPut, or the error passed to
// Remove, panics when the pool classifies it.
func TestPanickingErrorStillReleasesSlot(t *testing.T) {
	for _, c := range []struct {
		name   string
		give   func(p *pool.Pool, c *pool.Conn)
		reason pool.Reason
	}{
		{"OnPut", func(p *pool.Pool, c *pool.Conn) { p.Put(c) }, pool.ReasonFailed},
		{"Remove", func(p *pool.Pool, c *pool.Conn) { p.Remove(c, typedNil()) }, pool.ReasonFailed},
	} {
		t.Run(c.name, func(t *testing.T) {
			s, n := &peer{}, &fakeHandshake{}
			p := newPool(t, pool.Options{
				DialFunc: s.dial, Handshake: n.handshake, Size: 1,
				OnPut: func(*pool.Conn) error { return typedNil() },
			})
			c.give(p, lease(t, p))
			require.Zero(t, s.open())
			require.Zero(t, p.Stats().Open)
			require.Equal(t, map[pool.Reason]uint64{c.reason: 1}, p.Stats().Removed)
			again := lease(t, p)
			require.Equal(t, []any{1}, n.lastFence(), "an error that says nothing does not say that the peer closed")
			p.Remove(again, nil)
		})
	}
}

// If DialFunc returns an error whose methods panic, IsPermanent reports false instead of panicking.
func TestPanickingDialErrorIsNotPermanent(t *testing.T) {
	s := &peer{}
	s.failWith(typedNil())
	p := newPool(t, pool.Options{DialFunc: s.dial, Size: 1})
	_, err := p.Lease(context.Background())
	require.Error(t, err)
	require.False(t, pool.IsPermanent(err))
	require.False(t, pool.IsPermanent(typedNil()))
	s.failWith(nil)
	p.Put(lease(t, p))
	require.Equal(t, 1, p.Stats().Idle)
}
