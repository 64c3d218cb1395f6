package streamworker

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/fdengine"
	"github.com/fdengine/fullduplex/internal/testrig/faults/tally"
	"github.com/fdengine/fullduplex/internal/testrig/process"
	"github.com/fdengine/fullduplex/internal/testrig/testserver"
	"github.com/fdengine/fullduplex/redis"
)

// cancelAtRandom cancels n of the latest jobs, whatever their state, and one that is parked.
func (r *run) cancelAtRandom(n, latest int) {
	for range n {
		r.cancel(fmt.Sprint(len(r.jobs)-r.rng.IntN(min(latest, len(r.jobs))), "-0"))
	}

	if parked := r.noteParked(); len(parked) > 0 {
		r.cancel(parked[r.rng.IntN(len(parked))].id)
	}
}

// cancel repeats a Cancel whose reply is lost, since it meets the workers' faults.
func (r *run) cancel(id string) {
	job := r.jobs[id]
	for range 20 {
		found, err := r.queue.Cancel(r.t.Context(), id)
		job.canceled = job.canceled || found || err != nil
		if err == nil {
			require.Equal(r.t, "[]", r.primary.Text("XRANGE", stream, id, id))
			return
		}
		require.ErrorIs(r.t, err, fdengine.ErrMaybeExecuted)
	}
	r.t.Fatalf("each cancel of job %s lost its reply", id)
}

// requireStatus compares Status with the ledger of a run at rest.
func (r *run) requireStatus(waiting, dead int) {
	status, err := r.queue.Status(r.t.Context())
	require.NoError(r.t, err)
	require.Equal(r.t, redis.StreamStatus{Entries: int64(waiting), Scheduled: int64(waiting), Dead: int64(dead)}, status)
}

// addDue adds n healthy jobs as parked ones that are due. The workers must have read all earlier jobs.
func (r *run) addDue(n int) {
	first := len(r.jobs) + 1
	for range n {
		r.newJob(healthy)
	}

	r.primary.Int("EVAL", `for i = ARGV[2], ARGV[3] do
			redis.call('ZADD', KEYS[2], 0, redis.call('XADD', KEYS[1], i .. '-0', 'kind', ARGV[4], 'takes', '5ms', 'added', ARGV[5]) .. ' 0')
		end
		redis.call('XGROUP', 'SETID', KEYS[1], ARGV[1], '$')
		return 0`, "2", stream, parkedSet, group, fmt.Sprint(first), fmt.Sprint(len(r.jobs)), healthy, time.Now().Format(time.RFC3339Nano))
}

func TestReshardingWhileManyJobsAreDue(t *testing.T) {
	t.Parallel()
	c := testserver.StartCluster(t, "--cluster-node-timeout", "600000")
	slot := c.Nodes[0].Int("CLUSTER", "KEYSLOT", stream)
	c.Master(slot).Text("XGROUP", "CREATE", stream, group, "0", "MKSTREAM")
	r := newRun(t, tally.Rand(6), c.Master(slot), c.Addrs(), parkingFlags...)

	due := tally.Count(3000, 6000)
	for range tally.Count(1, 4) {
		r.addDue(due)
		require.Eventually(t, func() bool { return r.primary.Int("XLEN", stream) < due }, process.Timeout, 10*time.Millisecond)
		r.cancelAtRandom(20, due)

		next := c.Nodes[(slices.Index(c.Nodes, r.primary)+1)%3]
		c.MoveSlots(slot, slot, r.primary, next)
		r.primary = next

		r.cancelAtRandom(20, due)
		r.awaitDrain()
	}
	r.finish()
}
