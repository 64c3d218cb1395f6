package jobdtest

import (
	"flag"
	"fmt"
	"path/filepath"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/jobs"
	"github.com/fdengine/fullduplex/jobs/internal/rules"
)

var version3 = flag.Bool("jobdtest.version3", false, "also build release "+Version3Release+" and upgrade from it")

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

// upgradeFrom upgrades three nodes from the release at commit, one at a time, under load from that
// release's clients. It calls the before hook ahead of each node's upgrade.
func upgradeFrom(t *testing.T, commit string, before func(*fixture)) *fixture {
	build := func(command string) string {
		return built(t, func() (string, error) { return BuildRelease(binaryDir, commit, command) })
	}
	release := build("jobd")
	jobsub := build("jobsub")
	f := newFixture(t, 3)
	for _, n := range f.Nodes {
		n.Binary = release
	}
	f.start(f.Nodes)
	f.submit(20)
	load := startReleasedLoad(f, release, jobsub)
	for i, n := range f.Nodes {
		load.awaitProgress()
		before(f)
		if i == 2 { // an empty node of the old release can still catch up from upgraded nodes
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

	n := f.Nodes[0] // the old release refuses the migrated directory and leaves it intact
	require.NoError(t, n.Process().Terminate(f.ctx))
	n.Binary = release
	require.NoError(t, n.Launch(f.ctx, f.Nodes))
	require.NoError(t, n.Process().AwaitExit(f.ctx, 1))
	n.Binary = f.Binary
	f.start(f.Nodes)
	f.requireIntact()
	return f
}

func TestUpgradeFromVersion3(t *testing.T) {
	if !*version3 {
		t.Skip("needs -jobdtest.version3")
	}
	t.Parallel()
	f := upgradeFrom(t, Version3Release, func(f *fixture) { requireNoVersion4(t, f) })
	require.NoError(t, f.Client.Cancel(f.ctx, f.acked[0]))
	j, err := f.Client.Wait(f.ctx, f.acked[0])
	require.NoError(t, err)
	require.Zero(t, j.Submitted)
	require.NotZero(t, j.Ended)
}

// All nodes follow the version 4 rules until the last one is upgraded. The queue order and the
// limits set under those rules survive the upgrade.
func TestUpgradeFromVersion4(t *testing.T) {
	t.Parallel()
	var queues []string
	f := upgradeFrom(t, Version4Release, func(f *fixture) {
		now, later := fmt.Sprint("now", len(queues)), fmt.Sprint("later", len(queues))
		f.snoozeFirstOfTwo(now)
		require.Equal(t, []string{"snoozed", "ready"}, f.leasePayloads(now, 2))
		f.snoozeFirstOfTwo(later)
		f.requireLimitsChange(later)
		queues = append(queues, later)
	})
	for _, queue := range queues {
		require.Equal(t, []string{"snoozed", "ready"}, f.leasePayloads(queue, 2))
		limits, err := f.Client.WithRequestID("first").ChangeLimits(f.ctx, queue, jobs.LimitsChange{Running: new(9)})
		require.NoError(t, err)
		require.Equal(t, jobs.QueueLimits{Running: 5, Rate: 1000}, limits)
	}
	f.requireLimitsChange("new")
	f.snoozeFirstOfTwo("new")

	backup := filepath.Join(f.dir, "backup")
	f.jobd("backup", "--to", f.URL(), backup)
	f.wipe(f.Nodes...)
	f.start(f.Nodes[:1], "--restore", backup)
	require.Equal(t, []string{"ready", "snoozed"}, f.leasePayloads("new", 2))
}

// snoozeFirstOfTwo submits two jobs, snoozes the first and wakes it.
func (f *fixture) snoozeFirstOfTwo(queue string) {
	for _, name := range []string{"snoozed", "ready"} {
		_, err := f.Client.Submit(f.ctx, jobs.Job{Queue: queue, Payload: []byte(name)})
		require.NoError(f.t, err)
	}
	leased, err := f.Client.Lease(f.ctx, jobs.Lease{Queue: queue, Count: 1, For: time.Hour})
	require.NoError(f.t, err)
	require.Len(f.t, leased, 1)
	require.NoError(f.t, f.Client.Snooze(f.ctx, &leased[0], time.Hour))
	require.NoError(f.t, f.Client.Reschedule(f.ctx, leased[0].ID, time.Time{}))
}

func (f *fixture) leasePayloads(queue string, count int) (payloads []string) {
	leased, err := f.Client.Lease(f.ctx, jobs.Lease{Queue: queue, Count: count, For: time.Hour})
	require.NoError(f.t, err)
	for _, j := range leased {
		payloads = append(payloads, string(j.Payload))
	}
	return payloads
}

// requireLimitsChange sets a queue's two limits one at a time. It then checks that a call that
// reuses the first request id changes nothing.
func (f *fixture) requireLimitsChange(queue string) {
	change := func(id string, c jobs.LimitsChange) jobs.QueueLimits {
		limits, err := f.Client.WithRequestID(id).ChangeLimits(f.ctx, queue, c)
		require.NoError(f.t, err)
		return limits
	}
	both := jobs.QueueLimits{Running: 5, Rate: 1000}
	require.Equal(f.t, jobs.QueueLimits{Running: 5}, change("first", jobs.LimitsChange{Running: new(5)}))
	require.Equal(f.t, both, change("second", jobs.LimitsChange{Rate: new(1000.0)}))
	require.Equal(f.t, both, change("first", jobs.LimitsChange{Running: new(7)}))
}
