package jobs_test

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/internal/testrig/largest"
	"github.com/fdengine/fullduplex/jobs"
	"github.com/fdengine/fullduplex/jobs/internal/testnode"
	"github.com/fdengine/fullduplex/jobs/server"
)

func TestLargestDurationsOfClientAndServer(t *testing.T) {
	submitAndLease := func(t *testing.T, o jobs.Options) {
		o.BackoffMax = max(o.BackoffMax, o.BackoffMin)
		c := testnode.Connect(t, o)
		_, err := c.Submit(t.Context(), jobs.Job{Queue: "q"})
		require.NoError(t, err)
		leased, err := c.Lease(t.Context(), jobs.Lease{Queue: "q", Count: 1, For: time.Hour, Wait: time.Second})
		require.NoError(t, err)
		require.Len(t, leased, 1)
	}
	base := jobs.Options{Addrs: []string{testnode.Start(t, server.Options{}).Addr()}}
	submitAndLease(t, base) // waits for the election, which the longest backoff would not retry
	largest.Durations(t, base, func(t *testing.T, o jobs.Options, _ string) { submitAndLease(t, o) })
	largest.Durations(t, server.Options{}, func(t *testing.T, o server.Options, _ string) {
		t.Parallel()
		submitAndLease(t, jobs.Options{Addrs: []string{testnode.Start(t, o).Addr()}})
	})
}
