package jobs_test

import (
	"io"
	"log/slog"
	"net/http"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"go.uber.org/goleak"

	"github.com/fdengine/fullduplex/internal/testrig/testserver"
	"github.com/fdengine/fullduplex/jobs"
	"github.com/fdengine/fullduplex/jobs/server"
	"github.com/fdengine/fullduplex/jobs/wire"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

// start starts a node, and closes it with the test.
func start(t *testing.T, o server.Options) *server.Server {
	o.Dir, o.Log = t.TempDir(), slog.New(slog.NewTextHandler(io.Discard, nil))
	if o.Addr == "" {
		o.Addr = "127.0.0.1:0"
	}
	o.Failover = 500 * time.Millisecond
	s, err := server.Start(o)
	require.NoError(t, err)
	t.Cleanup(func() { _ = s.Close() })
	return s
}

// freeAddrs are three addresses that nobody listens on.
func freeAddrs(t *testing.T) []string {
	return testserver.FreeAddrs(t, 3)
}

// startThree starts a cluster and returns its addresses when each node has the log: before that the loss of one may be
// the loss of all.
func startThree(t *testing.T) (nodes []*server.Server, addrs []string) {
	addrs = freeAddrs(t)
	for _, addr := range addrs {
		nodes = append(nodes, start(t, server.Options{Addr: addr, Peers: addrs}))
	}
	t.Cleanup(func() {
		var wg sync.WaitGroup
		for _, s := range nodes {
			wg.Go(func() { _ = s.Close() })
		}
		wg.Wait()
	})
	_, err := connect(t, jobs.Options{Addrs: addrs}).Submit(t.Context(), wire.Job{Queue: "mark"})
	require.NoError(t, err)
	for _, addr := range addrs {
		require.Eventually(t, func() bool {
			r, err := http.Get("http://" + addr + "/metrics")
			require.NoError(t, err)
			defer r.Body.Close()
			b, err := io.ReadAll(r.Body)
			return err == nil && strings.Contains(string(b), `{queue="mark"}`)
		}, time.Minute, 10*time.Millisecond)
	}
	return nodes, addrs
}

func connect(t *testing.T, o jobs.Options) *jobs.Client {
	c, err := jobs.New(o)
	require.NoError(t, err)
	t.Cleanup(func() { _ = c.Close() })
	return c
}
