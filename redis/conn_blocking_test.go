package redis

import (
	"context"
	"net"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/internal/testrig/testserver"
)

// A restarted server has the same address and reuses client ids, so an id from before the restart
// may now belong to another client.
func TestNoUnblockAfterServerRestart(t *testing.T) {
	t.Parallel()
	s := start(t, testserver.RedisOptions{Unix: true})
	var hold atomic.Bool
	dialing, restarted := make(chan struct{}), make(chan struct{})
	c := connect(t, Options{Network: "unix", Addr: s.UnixSocket(), CancelWait: time.Minute,
		DialFunc: func(ctx context.Context, network, addr string) (net.Conn, error) {
			if hold.Swap(false) {
				close(dialing)
				select {
				case <-restarted:
				case <-ctx.Done():
				}
			}
			return new(net.Dialer).DialContext(ctx, network, addr)
		}})
	ctx, cancel := context.WithCancel(bg)
	out := make(chan error, 1)
	go func() { out <- c.Blocking(ctx, split("BLPOP q 0")) }()
	awaitBlocked(t, s, 1)
	hold.Store(true)
	cancel()
	<-dialing // the shared connection is being dialed to send CLIENT UNBLOCK
	s.Kill9()
	s.Restart()
	close(restarted)
	requireMaybe(t, <-out)
	require.NotContains(t, s.Text("INFO", "commandstats"), "unblock")
}
