package enqueue_test

import (
	"context"
	"fmt"
	"strconv"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/enqueue"
	"github.com/fdengine/fullduplex/redis"
)

func (r *setRig) moveTo(queue, id string, due time.Time) {
	r.Helper()
	found, err := r.worker.Queue(queue).Reschedule(r.Context(), id, due)
	require.NoError(r, err)
	require.True(r, found)
}

// Both calls give the job a new entry.
func TestRescheduleAndRequeueKeepAJobsOwnOptions(t *testing.T) {
	r := newSetRig(t)
	r.worker.Backoff = func(int, error) time.Duration { return 0 }
	job := enqueue.Job{Queue: "a", ID: "x", Task: "t", Due: time.Now().Add(time.Hour), Tries: 2, Timeout: time.Millisecond}
	require.NoError(t, r.enqueue(job))
	r.moveTo("a", "x", time.Now())
	fields := r.job("a", "x").Fields
	require.Contains(t, fields, "fd.tries")
	require.Contains(t, fields, "fd.timeout")

	stop := r.run(hang)
	r.await(func() bool { return r.status("a").Dead == 1 })
	stop()
	dead := r.job("a", "x")
	require.Equal(t, fields, dead.Fields)

	// The job goes to the end of the queue, so its former time no longer counts.
	require.Equal(t, 1, r.count(r.worker.Queue("a").Requeue(t.Context(), "x")))
	delete(fields, "fd.due")
	requeued := r.job("a", "x")
	require.Equal(t, fields, requeued.Fields)
	require.False(t, requeued.Time.Before(dead.Time))
}

func TestADueRetryThatIsPostponedIsRetrying(t *testing.T) {
	r := newSetRig(t)
	r.add(1, "a")
	stop := r.run(retryInAnHour)
	r.await(func() bool { return r.status("a").Retrying == 1 })
	stop()
	require.Equal(t, 1, r.count(r.worker.Queue("a").RunNow(t.Context(), redis.Retrying)))
	require.Equal(t, redis.Waiting, r.job("a", "a/0").State)

	r.moveTo("a", "a/0", time.Now().Add(time.Hour))
	require.Equal(t, []string{"a/0"}, r.ids("a", redis.Retrying))
	require.Zero(t, r.status("a").Scheduled)
}

func TestRunningJobsAreListedBeyondAPageWithTheirStarts(t *testing.T) {
	const jobs = 130
	r := newSetRig(t)
	r.worker.Parallel, r.worker.PerQueue = jobs, jobs
	r.worker.TTR = time.Hour
	r.server.Text("XADD", streamOf("a"), "1-1", "payload", "added in 1970")
	r.add(jobs-1, "a")
	r.run(hang)
	r.awaitStarted(jobs)

	running := r.jobs("a", redis.Running)
	require.Equal(t, jobs, len(running))
	require.WithinDuration(t, time.Now(), running[0].Time, time.Hour)
}

func TestAJobHasNotWaitedSinceBeforeItWasAdded(t *testing.T) {
	r := newSetRig(t)
	r.add(1, "a")
	stop := r.run(retryInAnHour)
	r.await(func() bool { return r.status("a").Retrying == 1 })
	stop()

	r.moveTo("a", "a/0", time.Time{})
	require.Less(t, r.status("a").Wait, time.Hour)
}

// After a failover, the index of ids can name the entry of another job.
func TestCancelRemovesNoJobWithAnotherID(t *testing.T) {
	r := newSetRig(t)
	r.add(1, "a")
	index := streamOf("a") + ":ids"
	entry := r.server.Text("HGET", index, "a/0")
	r.server.Int("HSET", index, "lost", entry)

	for _, id := range []string{entry, "lost"} {
		found, err := r.worker.Queue("a").Cancel(t.Context(), id)
		require.NoError(t, err)
		require.False(t, found, id)
	}
	require.Equal(t, []string{"a/0"}, r.ids("a", redis.Waiting))
}

// A page ends after about a megabyte, and so before the last of these ids.
func TestRequeueTakesEachIDOfLargeJobs(t *testing.T) {
	r := newSetRig(t)
	ids := []string{"0", "1", "2", "3"}
	r.addAll(len(ids), func(i int) enqueue.Job { return enqueue.Job{Queue: "a", ID: ids[i], Payload: make([]byte, 600<<10)} })
	stop := r.run(reject)
	r.await(func() bool { return r.status("a").Dead == int64(len(ids)) })
	stop()

	require.Equal(t, len(ids), r.count(r.worker.Queue("a").Requeue(t.Context(), ids...)))
}

func TestAQueuesOwnLimitsReplaceTheDefaultAsAWhole(t *testing.T) {
	r := newSetRig(t)
	require.NoError(t, r.worker.SetLimits(t.Context(), redis.Limits{Running: 1, PerSecond: 1e-8}))
	require.NoError(t, r.worker.Queue("a").SetLimits(t.Context(), redis.Limits{Running: 2}))
	r.add(2, "a")
	r.run(hang)
	r.awaitStarted(2)
}

// A queue that has been idle for less than a second does not make up for the starts that it has not used.
func TestARateSavesNoStartsForABurst(t *testing.T) {
	r := newSetRig(t)
	gate := streamOf("a") + ":gate"
	require.NoError(t, r.worker.Queue("a").SetLimits(t.Context(), redis.Limits{PerSecond: 100}))
	r.add(1, "a")

	// The last start was 600 ms ago. A late start is made up for by at most 260 ms.
	began := time.Now()
	r.server.Int("HSET", gate, "pace", fmt.Sprint(began.Add(-600*time.Millisecond).UnixMicro()))
	r.run(succeed)
	r.awaitEmpty("a")

	pace, err := strconv.ParseInt(r.server.Text("HGET", gate, "pace"), 10, 64)
	require.NoError(t, err)
	require.Greater(t, pace, began.Add(-300*time.Millisecond).UnixMicro())
}

func TestEachJobIsKeptForTheTimeOfItsOwnWorker(t *testing.T) {
	r := newSetRig(t)
	for _, keep := range []time.Duration{time.Hour, 300 * time.Millisecond} {
		r.worker.Keep = keep
		require.NoError(t, r.enqueue(enqueue.Job{Queue: "a", ID: keep.String()}))
		ctx, cancel := context.WithCancel(t.Context())
		w := r.worker
		w.StopTimeout = 0
		w.Handle = func(context.Context, *redis.Job) error {
			cancel()
			return nil
		}
		require.NoError(t, w.Run(ctx))
	}

	// No worker is left to remove the record.
	r.await(func() bool { return r.job("a", "300ms").ID == "" })
	require.Equal(t, []string{"1h0m0s"}, r.ids("a", redis.Done))
}

func TestDeleteForgetsMoreIDsThanOneTripHolds(t *testing.T) {
	r := newSetRig(t)
	r.produce(enqueue.StreamOptions{Remember: time.Hour})
	r.add(1100, "a")

	require.NoError(t, r.worker.Queue("a").Delete(t.Context()))
	require.Empty(t, r.keysOf("a"))
}
