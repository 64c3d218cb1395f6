package beanstalkd

import (
	"bytes"
	"context"
	"errors"
	"log/slog"
	"net"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/pool"
)

// Consumers that share a Logger must log an unreachable server, and only once between them.
func TestConsumersLogSharedOutageOnce(t *testing.T) {
	var log bytes.Buffer
	synctest.Test(t, func(t *testing.T) {
		o := Options{Addr: "server:1", DialFunc: func(context.Context, string, string) (net.Conn, error) {
			return nil, errors.New("connection refused")
		}}
		o.Engine.Logger = pool.NewLogger(slog.New(slog.NewTextHandler(&log, nil)))
		var workers sync.WaitGroup
		for range 8 {
			c, err := NewConsumer(o)
			require.NoError(t, err)
			workers.Go(func() {
				_, err := c.Reserve(context.Background())
				require.Error(t, err)
				require.NoError(t, c.Close())
				<-c.Done()
			})
		}
		start := time.Now()
		workers.Wait()
		synctest.Wait()
		require.GreaterOrEqual(t, time.Since(start), 30*time.Second)
	})
	require.Equal(t, 1, strings.Count(log.String(), "\n"), log.String())
	require.Contains(t, log.String(), `level=WARN msg="no connection to the server" server=server:1 reason="connection refused"`)
}
