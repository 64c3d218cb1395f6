package workers

import (
	"maps"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/enqueue"
)

// customID is valid in every framework.
const customID = "0123456789abcdef01234567"

// Jobs run in the order in which either client added them, and the worker then wakes for a new one.
// BullMQ's worker blocks on the marker, and would miss a job that is only in the list.
func TestOrderAndIdleWorker(t *testing.T) {
	each(t, all, func(t *testing.T, r *rig) {
		job := r.job("record", "1")
		ids := []string{r.client().add(job), r.enqueue(job), r.client().add(job), r.enqueue(job)}
		r.startWorker()
		r.awaitRuns(len(ids))
		r.awaitIdle()
		ids = append(ids, r.enqueue(job))
		require.Equal(t, ids, idsOf(r.awaitRuns(len(ids))))
	})
}

func TestID(t *testing.T) {
	each(t, all, func(t *testing.T, r *rig) {
		first, second := r.job("record", `"first"`), r.job("record", `"second"`)
		first.ID, second.ID = customID, customID
		require.Equal(t, customID, r.enqueue(first))
		want := []enqueue.Job{first}
		if _, err := r.producer().Enqueue(t.Context(), second); r.hash == "" {
			require.NoError(t, err, "this framework does not deduplicate")
			want = append(want, second)
		} else {
			require.ErrorIs(t, err, enqueue.ErrExists)
		}
		last := r.enqueue(r.job("record", "1"))

		r.startWorker()
		runs := r.awaitRuns(len(want) + 1)
		require.Equal(t, append(slices.Repeat([]string{customID}, len(want)), last), idsOf(runs))
		for i, job := range want {
			r.requireArguments(t, job, runs[i])
		}
	})
}

func TestIDOfQueueKey(t *testing.T) {
	each(t, []*framework{bullmq}, func(t *testing.T, r *rig) {
		names := ask[[]string](r.client(), request{Op: "keys"})
		require.Contains(t, names, "wait")
		for _, name := range names {
			_, err := r.producer().Enqueue(t.Context(), enqueue.Job{Task: "record", ID: name})
			require.ErrorAs(t, err, new(*enqueue.FieldError), name)
		}
	})
}

func TestDueJob(t *testing.T) {
	each(t, all, func(t *testing.T, r *rig) {
		r.startWorker()
		r.awaitIdle()
		now := time.Now().In(time.FixedZone("", -7*3600))
		distant := r.job("record", "1")
		soon := r.job("record", "2")
		past := r.job("record", "3")
		distant.Due, past.Due = now.Add(time.Hour), now.Add(-time.Hour)
		// Late in a second, so that a time that is rounded down makes the job run early.
		soon.Due = now.Truncate(time.Second).Add(2950 * time.Millisecond)
		distantID, pastID := r.enqueue(distant), r.enqueue(past)
		r.awaitRuns(1)
		r.awaitIdle()
		soonID := r.enqueue(soon)

		runs := r.awaitRuns(2)
		require.Equal(t, []string{pastID, soonID}, idsOf(runs))
		require.GreaterOrEqual(t, runs[1].At, soon.Due.UnixMilli())
		require.Equal(t, []string{distantID}, idsOf(r.client().list(scheduled)))
	})
}

func TestPastDueTimeReachesTheTask(t *testing.T) {
	each(t, []*framework{celery}, func(t *testing.T, r *rig) {
		for _, year := range []int{2020, 1970, -5} {
			job := r.job("record", "1")
			job.Due = time.Date(year, 1, 1, 0, 0, 0, 0, time.UTC)
			r.enqueue(job)
		}
		r.write("job", []byte(`{"payload":1,"due":"2021-01-01T01:00:00+01:00"}`))
		r.succeed(r.jobsub(r.server.Addr(), "", "--verify", "job"))
		r.startWorker()
		var years []int
		for _, run := range r.awaitRuns(4) {
			eta, err := time.Parse(time.RFC3339, run.ETA)
			require.NoError(t, err)
			require.True(t, eta.Equal(time.Date(eta.Year(), 1, 1, 0, 0, 0, 0, time.UTC)), run.ETA)
			years = append(years, eta.Year())
		}
		require.ElementsMatch(t, []int{2020, 1970, 2, 2021}, years)
	})
}

// awaitFailure waits until a job has failed for good. It skips the pauses between its tries.
func (r *rig) awaitFailure(id string) {
	r.await("the last try", func() bool {
		if r.framework == sidekiq || r.framework == asynq {
			r.client().do("skip_backoff")
		}
		return slices.Contains(idsOf(r.client().list(failed)), id)
	})
}

func TestTries(t *testing.T) {
	each(t, []*framework{sidekiq, asynq, bullmq, rq}, func(t *testing.T, r *rig) {
		var ids, want []string
		for tries := 1; tries <= 3; tries++ {
			job := r.job("fail", "1")
			job.Tries = tries
			id := r.enqueue(job)
			ids, want = append(ids, id), append(want, slices.Repeat([]string{id}, tries)...)
		}
		r.startWorker()
		for _, id := range ids {
			r.awaitFailure(id)
		}
		require.ElementsMatch(t, want, idsOf(r.runs()))
	})
}

// In Celery the task retries itself, by publishing a message that it derives from ours.
func TestTaskRetry(t *testing.T) {
	each(t, []*framework{celery}, func(t *testing.T, r *rig) {
		job := r.job("fail", `"é"`)
		id := r.enqueue(job)
		r.startWorker()
		r.awaitFailure(id)
		require.Equal(t, []string{id, id, id}, idsOf(r.runs()))
		r.requireArguments(t, job, r.runs()[2])
	})
}

func TestClassRetry(t *testing.T) {
	each(t, []*framework{sidekiq}, func(t *testing.T, r *rig) {
		r.settings.classRetry = true
		id := r.enqueue(r.job("failTwice", "1"))
		r.startWorker()
		r.awaitFailure(id)
		require.Equal(t, []string{id, id}, idsOf(r.runs()))
	})
}

// The scheduler pushes a due job again, and must leave its retries to the class.
func TestClassRetryOfDueJob(t *testing.T) {
	each(t, []*framework{sidekiq}, func(t *testing.T, r *rig) {
		r.settings.classRetry = true
		once, twice := r.job("failOnce", "1"), r.job("failTwice", "1")
		once.Due = time.Now().Add(time.Second)
		twice.Due = once.Due.Add(time.Millisecond)
		first, second := r.enqueue(once), r.enqueue(twice)
		r.startWorker()
		r.awaitFailure(second)
		require.Equal(t, []string{first, second, second}, idsOf(r.runs()))
		require.Zero(t, r.client().count(retrying))
	})
}

func TestTimeout(t *testing.T) {
	causes := map[*framework]string{celery: "TimeLimitExceeded", asynq: "deadline exceeded", rq: "JobTimeoutException"}
	each(t, []*framework{celery, asynq, rq}, func(t *testing.T, r *rig) {
		job := r.job("hold", "1")
		job.Timeout = 1500 * time.Millisecond
		if r.framework == asynq {
			job.Tries = 1
		}
		id := r.enqueue(job)
		r.startWorker()
		require.Contains(t, r.awaitIn(failed, id).Error, causes[r.framework])
	})
}

func TestUnknownTask(t *testing.T) {
	ends := map[*framework]string{sidekiq: retrying, celery: failed, asynq: retrying, bullmq: failed, rq: failed}
	each(t, all, func(t *testing.T, r *rig) {
		job := r.job("unknown", "1")
		theirs, ours := r.client().add(job), r.enqueue(job)
		r.startWorker()
		want := r.awaitIn(ends[r.framework], theirs).Error
		require.NotEmpty(t, want)
		require.Equal(t, want, r.awaitIn(ends[r.framework], ours).Error)
	})
}

func TestPrefix(t *testing.T) {
	each(t, []*framework{celery, bullmq}, func(t *testing.T, r *rig) {
		if r.framework == celery && !r.atLeast("5.2") {
			t.Skip("this version has no global_keyprefix")
		}
		r.settings.Prefix = "app:"
		job := r.job("record", "1")
		ids := []string{r.client().add(job), r.enqueue(job)}
		require.Equal(t, r.texts("KEYS", "app:*"), r.texts("KEYS", "*"))
		r.startWorker()
		require.Equal(t, ids, idsOf(r.awaitRuns(2)))
	})
}

// A version without headers must still run the job.
func TestHeaders(t *testing.T) {
	each(t, []*framework{asynq}, func(t *testing.T, r *rig) {
		headers := map[string]string{"traceparent": "00-ab-cd-01", "empty": "", "é": strings.Repeat("ü", 200)}
		want := map[string]map[string]string{"now": headers, "later": headers, "only empty": {"empty": ""}, "none": nil}
		for id, headers := range want {
			job := r.job("record", "1")
			job.ID, job.Headers = id, headers
			if id == "later" {
				job.Due = time.Now().Add(time.Hour)
			}
			r.enqueue(job)
		}
		r.awaitIn(scheduled, "later")
		r.server.Text("ZADD", "asynq:{"+queue+"}:scheduled", "XX", "0", "later") // the hour has passed

		r.startWorker()
		runs := r.awaitRuns(len(want))
		require.ElementsMatch(t, slices.Collect(maps.Keys(want)), idsOf(runs))
		for _, run := range runs {
			require.Equal(t, "1", string(run.Payload))
			if r.atLeast("0.26") {
				require.True(t, maps.Equal(want[run.ID], run.Headers), "%s has %q", run.ID, run.Headers)
			}
		}
	})
}

func TestRemoveOnComplete(t *testing.T) {
	each(t, []*framework{bullmq}, func(t *testing.T, r *rig) {
		kept := r.enqueue(r.job("record", "1"))
		r.settings.RemoveOnComplete, r.ours = true, nil
		removed := r.enqueue(r.job("record", "2"))
		r.startWorker()
		r.await("the job's removal", func() bool { return r.server.Int("EXISTS", r.hash+removed) == 0 })
		require.Equal(t, []string{kept, removed}, idsOf(r.runs()))
		require.Equal(t, []string{kept}, idsOf(r.client().list("completed")))
	})
}
