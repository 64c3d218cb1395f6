package lasting

import (
	"bytes"
	"context"
	"net"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/beanstalkd"
	"github.com/fdengine/fullduplex/fdengine"
	"github.com/fdengine/fullduplex/internal/testrig/relay"
	"github.com/fdengine/fullduplex/internal/testrig/testserver"
)

func cutAtReserve(l *relay.Link) {
	l.SetFilter(relay.Requests, func(_ context.Context, data []byte) []byte {
		if bytes.HasPrefix(data, []byte("reserve")) {
			l.Cut()
			return nil
		}
		return data
	})
}

func TestBeanstalkdReserveEndsLogsAndBacksOff(t *testing.T) {
	for name, fault := range map[string]func(*relay.Link){
		"down":                nil,
		"connections are cut": (*relay.Link).Cut,
		"reserves are cut":    cutAtReserve,
		"silent":              func(l *relay.Link) { l.Freeze(relay.Replies) },
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			server := testserver.StartBeanstalkd(t)
			testserver.AskTubes(t, server.Addr()).Ask("put 0 0 60 3\r\njob")
			link := relay.Start(t, server.Addr(), relay.Options{OnLink: fault})
			if fault == nil {
				link.Refuse()
			}
			var log logLines
			var dials atomic.Int32
			c, err := beanstalkd.NewConsumer(beanstalkd.Options{
				Addr: link.Addr(), DialTimeout: maxOutage,
				DialFunc: func(ctx context.Context, network, addr string) (net.Conn, error) {
					dials.Add(1)
					return new(net.Dialer).DialContext(ctx, network, addr)
				},
				Engine: fdengine.Options{MaxOutage: 2 * maxOutage, Logger: log.logger()},
			})
			require.NoError(t, err)
			defer func() { _ = c.Close(); <-c.Done() }()
			ctx, began := bounded(t), time.Now()
			_, err = c.Reserve(ctx)
			require.NoError(t, ctx.Err(), "the call did not end by itself")
			require.ErrorIs(t, err, fdengine.ErrUnavailable)
			require.Len(t, log.await(t, "level=WARN"), 1)
			requireBackoff(t, int(dials.Load()), 10, began)

			link.OnLink(nil)
			link.Each((*relay.Link).Cut)
			if fault == nil {
				require.NoError(t, link.Admit())
			}
			job, err := c.Reserve(ctx)
			require.NoError(t, err)
			require.Equal(t, "job", string(job.Body))
		})
	}
}
