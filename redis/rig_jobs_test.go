package redis

import (
	"context"
	"fmt"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/internal/testrig/testserver"
)

// withJobs starts a server whose stream has n jobs, and runs the test in parallel with others.
func withJobs(t *testing.T, n int) (*testserver.Redis, *Client) {
	t.Parallel()
	s := start(t, testserver.RedisOptions{})
	client := connect(t, Options{Addr: s.Addr()})
	addJobs(t, client, 0, n)
	return s, client
}

// patientClient returns a client that waits out any stall of the machine, so it loses no reply and spends no try.
func patientClient(t *testing.T, s *testserver.Redis) *Client {
	o := Options{Addr: s.Addr(), DialTimeout: time.Hour}
	o.Engine.ReadTimeout, o.Engine.WriteTimeout = time.Hour, time.Hour
	return connect(t, o)
}

// batchOf returns an option that sets Batch to n, and a TTR too long to expire during a test.
func batchOf(n int) func(*StreamOptions) {
	return func(o *StreamOptions) { o.Batch, o.TTR = n, time.Hour }
}

func reserveJob(t *testing.T, c *StreamConsumer) *Job {
	t.Helper()
	ctx, cancel := context.WithTimeout(bg, time.Minute)
	defer cancel()
	job, err := c.Reserve(ctx)
	require.NoError(t, err)
	return job
}

func pendingEntry(t *testing.T, c *Client, id string) XPendingExt {
	list, err := c.XPendingExt(bg, XPendingExtArgs{Stream: "jobs", Group: "workers", Start: id, End: id, Count: 1})
	require.NoError(t, err)
	require.Len(t, list, 1)
	return list[0]
}

// consume makes a consumer of the stream "jobs".
func consume(t testing.TB, c StreamClient, name string, change func(o *StreamOptions)) *StreamConsumer {
	o := StreamOptions{Stream: "jobs", Group: "workers", Name: name}
	if change != nil {
		change(&o)
	}
	sc, err := NewStreamConsumer(c, o)
	require.NoError(t, err)
	t.Cleanup(func() { _ = sc.Close() })
	return sc
}

// addJobs adds n entries to the stream "jobs". Their field "n" counts up from first.
func addJobs(t testing.TB, c *Client, first, n int) {
	var cmds []*Cmd
	for i := range n {
		cmds = append(cmds, XAdd("jobs", "*", "n", strconv.Itoa(first+i)))
	}
	for _, err := range submitAll(t, c, cmds) {
		require.NoError(t, err)
	}
}

func trimJobs(s *testserver.Redis) { s.Text("XTRIM", "jobs", "MAXLEN", "0") }

// counterOf returns the number after "field=" in a section of INFO, or 0 if the field is absent.
func counterOf(s *testserver.Redis, section, field string) (n int) {
	_, rest, _ := strings.Cut(s.Text("INFO", section), field+"=")
	_, _ = fmt.Sscanf(rest, "%d", &n)
	return n
}
