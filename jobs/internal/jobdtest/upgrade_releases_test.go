package jobdtest

import (
	"flag"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/jobs"
	"github.com/fdengine/fullduplex/jobs/internal/rules"
)

var latest = flag.Bool("jobdtest.latest", false, "also build release "+LatestRelease+" and upgrade from it")

func requireNoVersion4(t *testing.T, f *fixture) {
	c, j := f.Client, &jobs.Record{Job: jobs.Job{ID: "old", Queue: "old"}, Token: 1}
	_, replace := c.Replace(f.ctx, j.Job)
	_, wait := c.Wait(f.ctx, j.ID)
	_, newest := c.List(f.ctx, jobs.Query{Newest: true})
	_, retrying := c.ListNoOutput(f.ctx, jobs.Query{Retrying: true})
	for i, err := range []error{
		replace, wait, newest, retrying, c.Release(f.ctx, j), c.FailAfter(f.ctx, j, nil, time.Second),
		c.Reschedule(f.ctx, j.ID, time.Time{}), c.SetLimits(f.ctx, j.Queue, jobs.QueueLimits{Running: 1}),
	} {
		require.ErrorIs(t, err, jobs.ErrUnsupported, i)
	}
	require.ErrorIs(t, c.Cancel(f.ctx, "unknown"), jobs.ErrNotFound)
}

func TestUpgradeFromTheLatestRelease(t *testing.T) {
	if !*latest {
		t.Skip("needs -jobdtest.latest")
	}
	t.Parallel()
	build := func(command string) string {
		return built(t, func() (string, error) { return BuildRelease(binaryDir, LatestRelease, command) })
	}
	release, jobsub, f := build("jobd"), build("jobsub"), newFixture(t, 3)
	for _, n := range f.Nodes {
		n.Binary = release
	}
	f.start(f.Nodes)
	f.submit(20)
	load := startReleasedLoad(f, release, jobsub)
	for i, n := range f.Nodes {
		load.awaitProgress()
		requireNoVersion4(t, f)
		if i == 2 { // an empty node of the release still catches up from current ones
			f.wipe(n)
			f.start(f.Nodes)
			f.requireIntact()
		}
		n.StopRelease(f.ctx)
		n.Binary = f.Binary
		f.start(f.Nodes)
		f.requireIntact()
	}
	require.NoError(t, AwaitVersion(f.ctx, f.Nodes, rules.Newest))
	load.awaitProgress()
	load.finish()
	require.NoError(t, f.Client.Cancel(f.ctx, f.acked[0]))
	j, err := f.Client.Wait(f.ctx, f.acked[0])
	require.NoError(t, err)
	require.Zero(t, j.Submitted)
	require.NotZero(t, j.Ended)

	n := f.Nodes[0]
	require.NoError(t, n.Process().Terminate(f.ctx))
	n.Binary = release
	require.NoError(t, n.Launch(f.ctx, f.Nodes))
	require.NoError(t, n.Process().AwaitExit(f.ctx, 1))
}
