package jobs_test

import (
	"context"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/jobs"
)

// The server failed a run 1 s after the job's timeout, while its worker was still stopping it. The
// output was lost, and the retry overlapped the run.
func TestTheServerWaitsForAWorkersGracePeriod(t *testing.T) {
	o, c := single(t)
	submit(t, c, jobs.Job{ID: "a", Queue: "q", Tries: 1, Timeout: time.Millisecond})
	run(t, jobs.Worker{Options: o, Queue: "q", Grace: time.Minute}, func(context.Context, *jobs.Record) ([]byte, error) {
		time.Sleep(2500 * time.Millisecond) // a slow cleanup
		return []byte("clue"), nil
	})
	require.Equal(t, "clue\nrun timed out after 1ms", string(ended(t, c, "a").Output))
}
