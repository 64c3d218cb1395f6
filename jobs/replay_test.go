package jobs_test

import (
	"bytes"
	"context"
	"fmt"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/internal/testrig/faults/tally"
	"github.com/fdengine/fullduplex/internal/testrig/relay"
	"github.com/fdengine/fullduplex/jobs"
	"github.com/fdengine/fullduplex/jobs/server"
	"github.com/fdengine/fullduplex/jobs/wire"
)

// lossy starts a server behind a relay and returns options for connecting to it. The relay drops
// the first reply that contains mark and cuts the connection.
func lossy(t *testing.T, mark string) jobs.Options {
	var dropped atomic.Bool
	t.Cleanup(func() { require.True(t, dropped.Load()) })
	r := relay.Start(t, start(t, server.Options{}).Addr(), relay.Options{Direct: true, OnLink: func(l *relay.Link) {
		l.SetFilter(relay.Replies, func(_ context.Context, data []byte) []byte {
			if bytes.Contains(data, []byte(mark)) && !dropped.Swap(true) {
				l.Cut()
			}
			return data
		})
	}})
	return jobs.Options{Addrs: []string{r.Addr()}}
}

func TestALeaseWhoseReplyIsLostStillDeliversItsJob(t *testing.T) {
	c := connect(t, lossy(t, "the payload"))
	_, err := c.Submit(t.Context(), wire.Job{Queue: "q", Payload: []byte("the payload"), Tries: 1})
	require.NoError(t, err)
	leased, err := c.Lease(t.Context(), wire.Lease{Queue: "q", Count: 1, For: time.Minute})
	require.NoError(t, err)
	require.Len(t, leased, 1)
	require.Equal(t, 1, leased[0].Runs)
}

func TestSubmitDistinguishesReplayFromExistingJob(t *testing.T) {
	c := connect(t, lossy(t, ":1\r\n"))
	for _, existed := range []bool{false, true} {
		s, err := c.Submit(t.Context(), wire.Job{ID: "a", Queue: "q"})
		require.NoError(t, err)
		require.True(t, s.Known)
		require.Equal(t, existed, s.Existed)
	}
}

func TestAStoppingWorkerLeavesNoJobLeased(t *testing.T) {
	o := jobs.Options{Addrs: []string{start(t, server.Options{}).Addr()}}
	c := connect(t, o)
	var ran atomic.Uint64
	for round := range tally.Count(8, 20) {
		for i := range 20 {
			_, err := c.Submit(t.Context(), wire.Job{ID: fmt.Sprint(round, "-", i), Queue: "q", Tries: 1})
			require.NoError(t, err)
		}
		ctx, stop := context.WithCancel(t.Context())
		require.NoError(t, jobs.Worker{Options: o, Queue: "q", Parallel: 4, Handle: func(context.Context, *wire.Record) ([]byte, error) {
			if ran.Add(1)%10 == 0 {
				stop()
			}
			return nil, nil
		}}.Run(ctx))
		stop()
		stats, err := c.Stats(t.Context())
		require.NoError(t, err)
		require.Zero(t, stats.Queues[0].Running)
		require.Equal(t, ran.Load(), stats.Queues[0].Done)
	}
}
