// Package testnode runs jobd nodes inside a test's process. Use package jobdtest where a test needs
// signals, the command line or an earlier release.
package testnode

import (
	"cmp"
	"io"
	"log/slog"
	"net/http"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/internal/testrig/testserver"
	"github.com/fdengine/fullduplex/jobs"
	"github.com/fdengine/fullduplex/jobs/server"
)

// Start starts a node, which is closed with the test. By default it has a temporary directory,
// listens on any loopback port and logs nothing. It does not wait for an election.
func Start(tb testing.TB, o server.Options) *server.Server {
	tb.Helper()
	if o.Dir == "" {
		o.Dir = tb.TempDir()
	}
	o.Addr, o.Log = cmp.Or(o.Addr, "127.0.0.1:0"), cmp.Or(o.Log, slog.New(slog.DiscardHandler))
	s, err := server.Start(o)
	require.NoError(tb, err)
	tb.Cleanup(func() { _ = s.Close() })
	return s
}

// StartCluster starts size nodes and waits until each has replicated the log, so that the test may
// stop any of them. The check leaves one job in the queue "mark".
func StartCluster(tb testing.TB, size int) (nodes []*server.Server, addrs []string) {
	tb.Helper()
	addrs = testserver.FreeAddrs(tb, size)
	for _, addr := range addrs {
		nodes = append(nodes, Start(tb, server.Options{Addr: addr, Peers: addrs}))
	}
	tb.Cleanup(func() { // close concurrently, since a leader that closes alone waits to transfer leadership
		var wg sync.WaitGroup
		for _, s := range nodes {
			wg.Go(func() { _ = s.Close() })
		}
		wg.Wait()
	})
	Mark(tb, Connect(tb, jobs.Options{Addrs: addrs}), addrs)
	return nodes, addrs
}

// Mark submits a job to the queue "mark" and waits until the nodes at addrs have applied it.
func Mark(tb testing.TB, c *jobs.Client, addrs []string) {
	tb.Helper()
	_, err := c.Submit(tb.Context(), jobs.Job{Queue: "mark"})
	require.NoError(tb, err)
	for _, addr := range addrs {
		require.Eventually(tb, func() bool {
			r, err := http.Get("http://" + addr + "/metrics")
			if err != nil {
				return false
			}
			defer r.Body.Close()
			b, err := io.ReadAll(r.Body)
			return err == nil && strings.Contains(string(b), `{queue="mark"}`)
		}, time.Minute, 10*time.Millisecond, "%s lacks the mark", addr)
	}
}

// Connect returns a client, which is closed with the test.
func Connect(tb testing.TB, o jobs.Options) *jobs.Client {
	tb.Helper()
	c, err := jobs.New(o)
	require.NoError(tb, err)
	tb.Cleanup(func() { _ = c.Close() })
	return c
}
