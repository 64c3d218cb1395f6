package queueset

import (
	"fmt"
	"slices"
	"strings"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/internal/testrig/faults/tally"
	"github.com/fdengine/fullduplex/internal/testrig/testserver"
)

// This file looks at the servers, with the rig's own client.

const namesKey, wakeupsKey, scannedKey = "hooks:{hooks}:queues", "hooks:{hooks}:wakeups", "hooks:{hooks}:scanned"

func streamKey(queue string) string { return setName + ":{" + queue + "}" }

// primaries asks each time, because a busy machine can cause a failover of its own.
func (r *run) primaries() []*testserver.Redis {
	return slices.DeleteFunc(slices.Clone(r.nodes), func(n *testserver.Redis) bool {
		return n.Pid() == 0 || !strings.Contains(n.Text("INFO", "replication"), "role:master")
	})
}

// write runs a command on the primary of its keys.
func (r *run) write(args ...string) {
	r.await(func() string {
		refusals := "no primary runs " + args[0]
		for _, n := range r.primaries() {
			_, err := n.Do(args...)
			if err == nil {
				return ""
			}
			refusals += "; " + err.Error()
		}
		return refusals
	})
}

// list returns the elements of a reply.
func (r *run) list(n *testserver.Redis, args ...string) []any {
	reply, err := n.Do(args...)
	require.NoError(r.t, err)
	return reply.([]any)
}

// keys returns the set's keys that end in suffix, with their servers.
func (r *run) keys(suffix string) map[string]*testserver.Redis {
	found := map[string]*testserver.Redis{}
	for _, n := range r.primaries() {
		for _, key := range r.list(n, "KEYS", streamKey("*")+suffix) {
			found[key.(string)] = n
		}
	}
	return found
}

// describe returns the state of a queue, for a failure's message.
func (r *run) describe(queue string) (state string) {
	key := streamKey(queue)
	for _, n := range r.primaries() {
		for _, args := range [][]string{{"ZSCORE", namesKey, queue}, {"XLEN", key}, {"XINFO", "GROUPS", key}, {"ZCARD", key + ":later:workers"}} {
			if reply, err := n.Do(args...); err == nil {
				state += fmt.Sprint(args, ": ", reply, "; ")
			}
		}
	}
	return state
}

// skipRoutineDelay brings each queue's next check forward by a minute, in a short run. It adds no name.
func (r *run) skipRoutineDelay() {
	if tally.Full() {
		return
	}

	r.write("EVAL", `for _, queue in ipairs(redis.call('ZRANGEBYSCORE', KEYS[1], '1e12', '1e15')) do
			redis.call('ZINCRBY', KEYS[1], -60000, queue)
		end
		return 0`, "1", namesKey)
}

// awaitEmptyQueues waits until no job is left, acknowledged or not.
func (r *run) awaitEmptyQueues() {
	r.t.Helper()
	r.await(func() string {
		for key, n := range r.keys("") {
			if length, err := n.Do("XLEN", key); err != nil || length != int64(0) {
				return fmt.Sprint("a job is stranded: ", r.describe(strings.Trim(strings.TrimPrefix(key, setName), ":{}")), err)
			}
		}
		return ""
	})
}

// deadJobs returns the ids in the dead letters, and checks that each is a rejected job of its queue.
func (r *run) deadJobs() map[string]bool {
	dead := map[string]bool{}
	for key, n := range r.keys(":dead") {
		for _, letter := range r.list(n, "XRANGE", key, "-", "+") {
			fields := letter.([]any)[1].([]any)
			job := r.ledger.jobs[fields[slices.Index(fields, "fd.id")+1].(string)]
			require.NotNil(r.t, job, "a job is dead without a run: %v", letter)
			require.Equal(r.t, rejected, job.kind, "%v", letter)
			require.Equal(r.t, streamKey(job.queue)+":dead", key)
			require.False(r.t, dead[job.id], "a job has two letters: %v", letter)
			dead[job.id] = true
		}
	}
	return dead
}

// audit compares the ledger with the servers, once the queues are empty and the children have ended.
func (r *run) audit() {
	t := r.t
	r.ledger.update()
	dead := r.deadJobs()
	require.Nil(t, r.ledger.unfinished(), "an acknowledged job is lost")
	for _, job := range r.ledger.jobs {
		if job.events[acked] > 0 && job.kind == rejected && !job.canceled {
			require.True(t, dead[job.id] && job.events[started] > 0, "a rejected job has not run, or has no letter: %+v", *job)
		}
		if job.events[unsent] > 0 {
			require.Zero(t, job.events[started], "a job has run that was not sent: %+v", *job)
		}
	}

	for _, suffix := range []string{":later:workers", ":errors", ":retrying", ":planned"} {
		require.Empty(t, r.keys(suffix), "a key describes a finished job")
	}
	indexed := map[string]bool{}
	for key, n := range r.keys(":ids") {
		for _, id := range r.list(n, "HKEYS", key) {
			indexed[id.(string)] = true
		}
	}
	require.Equal(t, dead, indexed, "only dead jobs may be in the index")

	queues := r.deleteDeadJobs()
	require.Empty(t, r.keys(":ids"))
	t.Logf("queues=%d dead=%d children=%d events=%v", queues, len(dead), r.children, r.ledger.events)
}

// deleteDeadJobs empties each queue that the set lists, and returns their number.
func (r *run) deleteDeadJobs() (queues int) {
	w, disconnect := r.operator()
	defer disconnect()
	for name, err := range w.Queues(r.t.Context()) {
		require.NoError(r.t, err)
		r.requireCountsEqualLists(w.Queue(name))
		_, err = w.Queue(name).DeleteAllDead(r.t.Context())
		require.NoError(r.t, err)
		queues++
	}
	return queues
}
