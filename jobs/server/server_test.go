package server

import (
	"fmt"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/jobs/wire"
)

func TestOneNodeServesAPipelineInOrder(t *testing.T) {
	t.Parallel()
	c := dialLeader(t, start(t, Options{}))
	c.send(testSubmit("a"), testSubmit("a"), wire.Get{ID: "a"}, wire.Ping{}, testSubmit("b"), wire.Lease{Queue: "q", Count: 5, For: time.Minute}, wire.GetStats{})
	index, err := wire.ReadIndex(c.next())
	require.NoError(t, err)
	_, err = wire.ReadIndex(c.next())
	require.Equal(t, &wire.Refusal{Word: wire.Exists, Index: index, State: wire.Waiting}, err)
	job, err := wire.ReadJob(c.next())
	require.NoError(t, err)
	require.Equal(t, "payload of a", string(job.Payload))
	require.NoError(t, wire.ReadOK(c.next()))
	_, err = wire.ReadIndex(c.next())
	require.NoError(t, err)
	jobs, err := wire.ReadJobs(c.next())
	require.NoError(t, err)
	require.Len(t, jobs, 2)
	stats, err := wire.ReadStats(c.next())
	require.NoError(t, err)
	require.Equal(t, 2, stats.Queues[0].Running)
}

func TestWaitingLeaseGetsNewlyReadyJob(t *testing.T) {
	t.Parallel()
	s := start(t, Options{})
	submitter := dialLeader(t, s)
	var workers []*client
	for range 5 {
		w := dial(t, s)
		w.send(wire.Lease{Queue: "q", Count: 1, For: time.Minute, Wait: time.Minute})
		workers = append(workers, w)
	}
	for i := range 4 {
		submitter.send(testSubmit(fmt.Sprint(i)))
	}
	late := testSubmit("late")
	late.Due = time.Now().Add(300 * time.Millisecond)
	submitter.send(late)
	got := map[string]bool{}
	for _, w := range workers {
		jobs, err := wire.ReadJobs(w.next())
		require.NoError(t, err)
		require.Len(t, jobs, 1)
		got[jobs[0].ID] = true
	}
	require.Len(t, got, 5)
	jobs, err := wire.ReadJobs(workers[0].do(wire.Lease{Queue: "q", Count: 1, For: time.Minute, Wait: time.Millisecond}))
	require.NoError(t, err)
	require.Empty(t, jobs)
}
