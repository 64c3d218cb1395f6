package jobdtest

import (
	"context"
	"fmt"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/jobs"
)

func TestCurrentClientWorksWithOldCluster(t *testing.T) {
	t.Parallel()
	t.Run("released leader", func(t *testing.T) {
		release := built(t, releasedJobd)
		f := newFixture(t, 1)
		f.Nodes[0].Binary = release
		f.start(f.Nodes)
		useOldCluster(t, f)
	})
	t.Run("current leader", func(t *testing.T) {
		release := built(t, releasedJobd)
		f := newDirectFixture(t, 3)
		for _, n := range f.Nodes {
			n.Binary = release
		}
		f.start(f.Nodes)
		f.submit(1)
		for _, n := range f.Nodes {
			require.NoError(t, Await(f.ctx, "replication", func() error { return n.CheckMetric(`jobd_jobs_waiting{queue="kept"}`, 1) }))
		}
		for _, n := range f.Nodes[:2] {
			n.StopRelease(f.ctx)
			n.Binary = f.Binary
			f.start(f.Nodes)
		}
		f.Nodes[2].Process().Kill()
		useOldCluster(t, f)
	})
}

func useOldCluster(t *testing.T, f *fixture) {
	c := f.Client
	require.ErrorIs(t, c.Pause(f.ctx, "a"), jobs.ErrUnsupported)
	require.ErrorIs(t, c.Pause(f.ctx, ""), jobs.ErrInvalid)
	_, err := c.Submit(f.ctx, jobs.Job{Queue: "a", Timeout: time.Minute})
	require.ErrorIs(t, err, jobs.ErrUnsupported)
	for i, name := range "aabb" {
		_, err := c.Submit(f.ctx, jobs.Job{ID: fmt.Sprint("job", i), Queue: string(name), Tries: 1})
		require.NoError(t, err)
	}
	requireNoVersion4(t, f)
	ctx, stop := context.WithCancel(f.ctx)
	defer stop()
	order := ""
	w := jobs.Worker{Options: f.Options(), Queues: []string{"a", "b"}, Timeout: time.Minute}
	w.Handle = func(_ context.Context, j *jobs.Record) ([]byte, error) {
		order += j.Queue
		if len(order) == 4 {
			stop()
		}
		return nil, jobs.ErrDoNotRetry
	}
	require.NoError(t, w.Run(ctx))
	require.Equal(t, "baba", order)
	require.NoError(t, c.Retry(f.ctx, "job0"))
}
