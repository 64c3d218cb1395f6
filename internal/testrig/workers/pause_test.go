package workers

import (
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

// fillPaused pauses the queue, and returns the ids of the jobs that both clients added before and after.
func (r *rig) fillPaused() []string {
	job := r.job("record", "1")
	ids := []string{r.client().add(job), r.enqueue(job)}
	r.client().do("pause")
	return append(ids, r.enqueue(job), r.client().add(job), r.enqueue(job))
}

// resume checks that a new worker runs nothing until the queue is resumed, and returns the ids of
// the first n jobs that it runs then.
func (r *rig) resume(n int) []string {
	r.startWorker()
	r.awaitIdle()
	require.Empty(r.tb, r.runs())
	r.client().do("resume")
	return idsOf(r.awaitRuns(n))
}

func TestPause(t *testing.T) {
	each(t, []*framework{asynq, bullmq}, func(t *testing.T, r *rig) {
		ids := r.fillPaused()
		require.Equal(t, ids, r.resume(len(ids)))

		r.client().do("pause")
		r.awaitIdle()
		immediate, due := r.job("record", "1"), r.job("record", "2")
		due.Due = time.Now().Add(100 * time.Millisecond)
		later := []string{r.enqueue(immediate), r.enqueue(due)}
		r.await("the due time", func() bool { return time.Now().After(due.Due) })
		r.awaitIdle()
		require.Len(t, r.runs(), len(ids))
		r.client().do("resume")
		require.ElementsMatch(t, append(ids, later...), idsOf(r.awaitRuns(len(ids)+len(later))))
	})
}

// Without a recorded version, the list of the waiting jobs shows where ours belong.
func TestPauseWithoutVersion(t *testing.T) {
	each(t, []*framework{bullmq}, func(t *testing.T, r *rig) {
		r.settings.Unversioned = true
		ids := r.fillPaused()
		require.Zero(t, r.server.Int("HEXISTS", r.hash+"meta", "version"))
		require.Equal(t, ids, r.resume(len(ids)))
	})
}

func TestPauseOfEmptyQueueWithStatedVersion(t *testing.T) {
	each(t, []*framework{bullmq}, func(t *testing.T, r *rig) {
		r.settings.Unversioned, r.settings.bullmq.Version = true, int(r.version[0]-'0')
		r.client().do("pause")
		job := r.job("record", "1")
		ids := []string{r.enqueue(job), r.client().add(job), r.enqueue(job)}
		require.Equal(t, ids, r.resume(len(ids)))
	})
}

// A dashboard on version 6 records that version in a queue whose application uses version 5.
func TestPauseWithNewerDashboard(t *testing.T) {
	each(t, []*framework{bullmq}, func(t *testing.T, r *rig) {
		if r.atLeast("6") {
			t.Skip("there is no later major version")
		}
		job := r.job("record", "1")
		r.client().do("pause")
		ids := []string{r.client().add(job)}
		versions := versionsOf(bullmq)
		r.start(versions[len(versions)-1].command(t, "client"), true).count(waiting)
		r.await("the dashboard's version", func() bool { return strings.HasPrefix(r.texts("HMGET", r.hash+"meta", "version")[0], "bullmq:6") })
		ids = append(ids, r.enqueue(job), r.enqueue(job))
		require.Equal(t, ids, r.resume(len(ids)))
	})
}

// Whatever version is recorded, both versions run the jobs that an empty queue got during a pause.
func TestPauseOfEmptyQueueWithARecordedSix(t *testing.T) {
	each(t, []*framework{bullmq}, func(t *testing.T, r *rig) {
		job := r.job("record", "1")
		r.client().do("pause")
		r.server.Int("HSET", r.hash+"meta", "version", "bullmq:6.9.0")
		ids := []string{r.enqueue(job), r.enqueue(job), r.client().add(job)}
		require.ElementsMatch(t, ids, r.resume(len(ids)))
	})
}

func TestPauseAcrossUpgrade(t *testing.T) {
	each(t, []*framework{bullmq}, func(t *testing.T, r *rig) {
		if r.atLeast("6") {
			t.Skip("there is no later major version")
		}
		ids := r.fillPaused()
		versions := versionsOf(bullmq)
		r.installation, r.theirs = versions[len(versions)-1], nil

		// Version 6 adds its job to "wait". Ours joins the earlier ones in "paused", since a worker of
		// version 5 might still resume the queue, and so runs first.
		theirs := r.client().add(r.job("record", "1"))
		ids = append(ids, r.enqueue(r.job("record", "1")), theirs)
		require.Equal(t, ids, r.resume(len(ids)))
	})
}

func TestConcurrencyLimit(t *testing.T) {
	each(t, []*framework{bullmq}, func(t *testing.T, r *rig) {
		if !r.atLeast("5.9") {
			t.Skip("this version has no limit for a queue")
		}
		r.settings.Concurrency = 4
		ask[any](r.client(), request{Op: "limit", Limit: 2})
		r.startWorker()
		var ids []string
		for range 2 {
			r.awaitIdle()
			ids = append(ids, r.enqueue(r.job("hold", "1")))
			r.awaitRuns(len(ids))
		}
		r.awaitIdle()
		markers := calls(r.server.Text("INFO", "commandstats"), "ZADD")
		ids = append(ids, r.enqueue(r.job("record", "1")))
		require.Equal(t, markers, calls(r.server.Text("INFO", "commandstats"), "ZADD"), "a job above the limit wakes no worker")
		require.Equal(t, ids[2:], idsOf(r.client().list(waiting)))
		r.release()
		require.Equal(t, ids, idsOf(r.awaitRuns(len(ids))))
	})
}
