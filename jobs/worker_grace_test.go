package jobs_test

import (
	"context"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/jobs"
)

// If the server failed the run while the worker is still stopping it, the output would be lost and
// the retry would overlap the run.
func TestTheServerWaitsForAWorkersGracePeriod(t *testing.T) {
	o, c := single(t)
	submit(t, c, jobs.Job{ID: "a", Queue: "q", Tries: 1, Timeout: time.Millisecond})
	stopped := make(chan struct{})
	stop := sync.OnceFunc(func() { close(stopped) })
	defer stop()
	<-run(t, jobs.Worker{Options: o, Queue: "q", Grace: time.Hour}, func(context.Context, *jobs.Record) ([]byte, error) {
		<-stopped // simulates a slow cleanup
		return []byte("clue"), nil
	})
	// As a control, start a later run with the same timeout and no grace period. The server must
	// fail that run while job "a" keeps running.
	submit(t, c, jobs.Job{ID: "control", Queue: "other", Tries: 1, Timeout: time.Millisecond})
	_, err := c.LeaseWith(t.Context(), jobs.Lease{Queue: "other", Count: 1, For: time.Hour}, jobs.LeaseOptions{})
	require.NoError(t, err)
	require.Equal(t, jobs.Failed, ended(t, c, "control").State)
	require.Equal(t, jobs.Running, get(t, c, "a").State)
	stop()
	require.Equal(t, "clue\nrun timed out after 1ms", string(ended(t, c, "a").Output))
}
