package redis

import (
	"bytes"
	"context"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/fdengine"
	"github.com/fdengine/fullduplex/internal/testrig/relay"
	"github.com/fdengine/fullduplex/internal/testrig/testserver"
)

// Between two redeliveries a consumer reads without blocking. A cancel must leave that read its
// CancelWait too, or its entries spend a delivery.
func TestCancelDuringNonBlockingRead(t *testing.T) {
	t.Parallel()
	for name, tc := range map[string]struct {
		cancelWait, replyDelay time.Duration
		cut                    bool // the connection fails in place of the reply
		deliveries             int
	}{
		"reply in time":   {time.Hour, 100 * time.Millisecond, false, 1},
		"connection lost": {time.Hour, 100 * time.Millisecond, true, 2},
		"no reply":        {time.Millisecond, time.Hour, false, 2},
		"no wait":         {-1, time.Hour, false, 2},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := testserver.StartRedis(t, testserver.RedisOptions{})
			s.Text("XGROUP", "CREATE", "jobs", "workers", "0", "MKSTREAM")
			for _, id := range []string{"1-0", "2-0"} {
				s.Text("XADD", "jobs", id, "kind", "expired")
				s.Text("XREADGROUP", "GROUP", "workers", "other", "STREAMS", "jobs", ">")
				s.Text("XCLAIM", "jobs", "workers", "other", "0", id, "IDLE", "86400000")
			}
			s.Text("XADD", "jobs", "3-0", "kind", "brand-new")

			ctx, cancel := context.WithCancel(bg)
			defer cancel()
			link := relay.Start(t, s.Addr(), relay.Options{Direct: true, OnLink: func(l *relay.Link) {
				l.SetFilter(relay.Replies, func(alive context.Context, data []byte) []byte {
					if ctx.Err() == nil && bytes.Contains(data, []byte("brand-new")) {
						cancel()
						select {
						case <-time.After(tc.replyDelay):
						case <-alive.Done():
						}
						if tc.cut {
							l.Cut()
							return nil
						}
					}
					return data
				})
			}})
			client, err := New(Options{Addr: link.Addr(), CancelWait: tc.cancelWait})
			require.NoError(t, err)
			defer client.Close()
			c, err := NewStreamConsumer(client, StreamOptions{Stream: "jobs", Group: "workers", Name: "me", TTR: time.Hour})
			require.NoError(t, err)
			defer c.Close()

			_, err = c.Reserve(bg)
			require.NoError(t, err)
			_, err = c.Reserve(ctx)
			require.ErrorIs(t, err, context.Canceled)
			if tc.deliveries > 1 {
				require.Equal(t, fdengine.MaybeExecuted, fdengine.FateOf(err), "the read ran, and its reply was lost")
			}

			deliveries := map[string]int{}
			for range 2 {
				job, err := c.Reserve(bg)
				require.NoError(t, err)
				deliveries[job.ID] = job.Deliveries
			}
			require.Equal(t, tc.deliveries, deliveries["3-0"])
		})
	}
}

func TestConsumerCloseKeepsTheFateOfACutRead(t *testing.T) {
	t.Parallel()
	s := testserver.StartRedis(t, testserver.RedisOptions{})
	s.Text("XADD", "jobs", "1-0", "kind", "brand-new")
	withheld, withhold := context.WithCancel(bg)
	defer withhold()
	link := relay.Start(t, s.Addr(), relay.Options{Direct: true, OnLink: func(l *relay.Link) {
		l.SetFilter(relay.Replies, func(alive context.Context, data []byte) []byte {
			if withheld.Err() == nil && bytes.Contains(data, []byte("brand-new")) {
				withhold()
				<-alive.Done()
			}
			return data
		})
	}})
	client, err := New(Options{Addr: link.Addr(), CancelWait: time.Millisecond})
	require.NoError(t, err)
	defer client.Close()
	c, err := NewStreamConsumer(client, StreamOptions{Stream: "jobs", Group: "workers", Name: "me"})
	require.NoError(t, err)
	closed := make(chan error, 1)
	context.AfterFunc(withheld, func() { closed <- c.Close() })

	_, err = c.Reserve(bg)
	require.ErrorIs(t, err, fdengine.ErrClosed)
	require.Equal(t, fdengine.MaybeExecuted, fdengine.FateOf(err))
	require.NoError(t, <-closed)

	_, err = c.Reserve(bg)
	require.ErrorIs(t, err, fdengine.ErrNotSent)
}
