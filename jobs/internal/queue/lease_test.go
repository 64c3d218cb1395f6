package queue

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/jobs/wire"
)

func (r *rig) leaseAs(id string, count int, confirm bool) []wire.Record {
	jobs, err := wire.ReadJobs(r.apply(wire.LeaseOnce{Lease: wire.Lease{Queue: "q", Count: count, For: time.Minute}, ID: id, Confirm: confirm}))
	require.NoError(r.t, err)
	return jobs
}

func TestARetriedLeaseGetsTheSameJobsAndSpendsNoTry(t *testing.T) {
	r := newRig(t)
	for i, id := range []string{"a", "b", "c"} {
		require.NoError(t, r.submit(wire.Job{ID: id, Queue: "q", Tries: 1, Priority: i}))
	}
	first := r.leaseAs("x", 2, false)
	r.State = saved(t, r.State)
	require.Equal(t, first, r.leaseAs("x", 2, false))

	r.pass(time.Hour)
	require.NoError(t, r.do(wire.Cancel{ID: "b"}))
	late := r.leaseAs("x", 2, false)
	require.Len(t, late, 1, "the expired job comes back, the canceled one does not")
	require.Equal(t, 1, late[0].Runs)
	require.NoError(t, r.do(wire.Finish{ID: "c", Token: late[0].Token}))
	require.False(t, r.Granted("x"))
}

func TestRetriedLeaseDoesNotTakeReassignedJob(t *testing.T) {
	r := newRig(t)
	require.NoError(t, r.submit(testJob("a")))
	r.leaseAs("x", 1, false)
	r.pass(time.Minute)
	require.Len(t, r.leaseAs("y", 1, false), 1)
	require.Empty(t, r.leaseAs("x", 1, false))
}

func TestALastTryIsSpentOnlyOnceAWorkerConfirmsIt(t *testing.T) {
	r := newRig(t)
	require.NoError(t, r.submit(wire.Job{ID: "a", Queue: "q", Tries: 1}))
	r.leaseAs("lost", 1, true)
	r.State = saved(t, r.State)
	r.pass(time.Minute)
	got := r.leaseAs("received", 1, true)
	require.Equal(t, 1, got[0].Runs)
	require.NoError(t, r.do(wire.Renew{ID: "a", Token: got[0].Token, For: time.Minute}))
	r.pass(time.Minute)
	require.Equal(t, wire.Failed, r.Get("a").State)
	require.NoError(t, r.do(wire.Finish{ID: "a", Token: got[0].Token}), "its worker was only cut off")
	require.Equal(t, wire.Done, r.Get("a").State)
}
