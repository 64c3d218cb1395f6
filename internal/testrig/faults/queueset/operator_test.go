package queueset

import (
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/redis"
)

// operator connects to the set as an operator's program does.
func (r *run) operator() (_ redis.QueueWorker, disconnect func()) {
	c, err := r.route.connect(redis.Options{})
	require.NoError(r.t, err)
	return redis.QueueWorker{Client: c, Set: setName}, func() { _ = c.Close(); <-c.Done() }
}

// listJobs returns the jobs of a state.
func (r *run) listJobs(q redis.Queue, state redis.JobState) (jobs []redis.JobInfo) {
	for job, err := range q.Jobs(r.t.Context(), state) {
		require.NoError(r.t, err)
		jobs = append(jobs, job)
	}
	return jobs
}

// requireCountsEqualLists needs a queue that does not change.
func (r *run) requireCountsEqualLists(q redis.Queue) {
	s, err := q.Status(r.t.Context())
	require.NoError(r.t, err)
	for state, n := range map[redis.JobState]int64{
		redis.Waiting: s.Waiting(), redis.Scheduled: s.Scheduled, redis.Retrying: s.Retrying, redis.Running: s.Running, redis.Dead: s.Dead,
	} {
		require.Len(r.t, r.listJobs(q, state), int(n), "%s in %+v", state, s)
	}
}

// groupOf returns the last entry that the workers have read of a queue, and how many are pending.
func (r *run) groupOf(queue string) (cursor string, pending int64) {
	r.await(func() string {
		for _, n := range r.primaries() {
			if reply, err := n.Do("XINFO", "GROUPS", streamKey(queue)); err == nil {
				group := reply.([]any)[0].([]any)
				cursor = group[slices.Index(group, "last-delivered-id")+1].(string)
				pending = group[slices.Index(group, "pending")+1].(int64)
				return ""
			}
		}
		return "no server has " + queue
	})
	return cursor, pending
}

// operate pauses a queue until it has a backlog, changes some of its jobs, and lets the rest run under a limit while
// connections are cut. The limit stays for the faults that follow.
func (r *run) operate() {
	t, ctx := r.t, r.t.Context()
	w, disconnect := r.operator()
	defer disconnect()
	name := steadyQueue(r.rng.IntN(steadyQueues))
	q := w.Queue(name)

	require.NoError(t, errors.Join(q.Pause(ctx), w.SetLimits(ctx, redis.Limits{Running: 6, PerSecond: 500})))
	cursor, _ := r.groupOf(name)
	r.awaitNewJobs([]string{name}, 12, acked)
	for _, job := range r.listJobs(q, redis.Waiting) {
		r.change(q, job)
	}
	_, err := q.RunNow(ctx, redis.Retrying)
	require.NoError(t, err)
	later, before := r.groupOf(name)
	require.Equal(t, cursor, later, "a paused queue was read")

	limit := 1 + r.rng.IntN(2)
	require.NoError(t, errors.Join(q.SetLimits(ctx, redis.Limits{Running: limit}), q.Resume(ctx)))
	for since, looks := time.Now(), 0; r.ledger.countSince(since, acked, done)[name] == 0; looks++ {
		_, pending := r.groupOf(name)
		require.LessOrEqual(t, pending, max(int64(limit), before), "the limit is exceeded")
		require.Less(t, time.Since(since), 2*time.Minute, r.describe(name))
		if looks%20 == 5 && looks < 60 {
			r.closeConnections()
		}
		time.Sleep(5 * time.Millisecond)
	}
}

// change cancels or postpones some of the waiting jobs.
func (r *run) change(q redis.Queue, job redis.JobInfo) {
	var found bool
	var err error
	switch r.rng.IntN(4) {
	case 0:
		found, err = q.Cancel(r.t.Context(), job.ID)
		r.ledger.update()
		if r.ledger.jobs[job.ID] == nil { // its producer has yet to report it
			r.ledger.jobs[job.ID] = &history{id: job.ID, kind: job.Task(), events: map[string]int{}}
		}
		r.ledger.jobs[job.ID].canceled = true
	case 1:
		found, err = q.Reschedule(r.t.Context(), job.ID, time.Now().Add(time.Second))
	default:
		return
	}
	require.True(r.t, found, fmt.Sprint(job, err))
}
