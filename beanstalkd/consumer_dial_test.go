package beanstalkd

import (
	"context"
	"net"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/fdengine"
)

// MaxOutage bounds the wait of a call, and the dial goes on to serve the next one.
func TestConsumerDialOutlastsMaxOutage(t *testing.T) {
	bubble(t, nil, func(t *testing.T, s *fake) {
		o := s.options()
		o.Engine.MaxOutage = time.Second
		o.DialFunc = func(ctx context.Context, network, addr string) (net.Conn, error) {
			select {
			case <-time.After(1800 * time.Millisecond):
			case <-ctx.Done():
			}
			return s.net.Dial(ctx, network, addr)
		}
		c, err := NewConsumer(o)
		require.NoError(t, err)
		defer func() { _ = c.Close(); <-c.Done() }()
		start := time.Now()
		_, err = c.Watch(t.Context(), "a")
		require.ErrorIs(t, err, fdengine.ErrUnavailable)
		require.Equal(t, time.Second, time.Since(start))
		_, err = c.Watch(t.Context(), "a")
		require.NoError(t, err)
		require.InDelta(t, 1.8, time.Since(start).Seconds(), 0.01)
	})
}
