package vconn

import (
	"context"
	"fmt"
	"net"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/internal/testrig/memnet"
	"github.com/fdengine/fullduplex/internal/testrig/scripted"
)

// A server whose dials outlast MaxOutage is reached, even if each client leaves after one failure.
func TestDialsSlowerThanMaxOutageConnect(t *testing.T) {
	for _, findCluster := range []bool{false, true} {
		t.Run(fmt.Sprint("FindCluster ", findCluster), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				s := scripted.New(scripted.Options{})
				defer s.Close()
				var network memnet.Network
				l, err := network.Listen("server")
				require.NoError(t, err)
				s.Serve(l)
				d := &Dialer{FindCluster: findCluster, ErrorReplies: true}
				defer d.Close()
				d.Options.Engine.MaxOutage = time.Second
				d.Options.DialFunc = func(ctx context.Context, kind, addr string) (net.Conn, error) {
					select {
					case <-time.After(2500 * time.Millisecond):
					case <-ctx.Done():
					}
					return network.Dial(ctx, kind, addr)
				}
				for try := 0; s.Executions("n") == 0; try++ {
					require.Less(t, try, 8)
					c, start := dial(t, d, "server"), time.Now()
					c.ask("INCR n")
					require.LessOrEqual(t, time.Since(start), 1010*time.Millisecond)
					require.NoError(t, c.conn.Close())
					time.Sleep(100 * time.Millisecond)
				}
			})
		})
	}
}
