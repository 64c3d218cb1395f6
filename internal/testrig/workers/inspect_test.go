package workers

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

func TestInspection(t *testing.T) {
	each(t, []*framework{sidekiq, asynq, bullmq, rq}, func(t *testing.T, r *rig) {
		api, start := r.client(), time.Now()
		for state, due := range map[string]time.Time{waiting: {}, scheduled: start.Add(time.Hour)} {
			job := r.job("record", `{"to":"é"}`)
			job.Due = due
			ids := []string{r.enqueue(job), r.enqueue(job)}
			require.Equal(t, 2, api.count(state), state)
			listed := api.list(state)
			require.ElementsMatch(t, ids, idsOf(listed), state)
			require.Equal(t, job.Task, listed[0].Task)
			r.requireArguments(t, job, listed[0])

			ask[any](api, request{Op: "delete", State: state, ID: ids[0]})
			require.Equal(t, ids[1:], idsOf(api.list(state)), state)
		}
		if r.framework != bullmq { // BullMQ has no list of queues.
			require.Equal(t, []string{queue}, ask[[]string](api, request{Op: "queues"}))
		}
		if r.framework == sidekiq {
			latency := ask[float64](api, request{Op: "latency"})
			require.Positive(t, latency)
			require.Less(t, latency, time.Since(start).Seconds()+1)
		}

		job := r.job("fail", "1")
		job.Tries = 1
		id := r.enqueue(job)
		r.startWorker()
		r.awaitIn(failed, id)
		require.Equal(t, 1, api.count(failed))
		ask[any](api, request{Op: "retry", State: failed, ID: id})
		require.Equal(t, []string{id, id}, idsOf(r.awaitRuns(3))[1:])
	})
}

// Celery inspects its workers, not its queues, and has no call to retry a job.
func TestInspectionOfWorkers(t *testing.T) {
	each(t, []*framework{celery}, func(t *testing.T, r *rig) {
		api, job := r.client(), r.job("hold", `{"to":"é"}`)
		r.enqueue(job)
		r.enqueue(job)
		require.Equal(t, 2, api.count(waiting))
		require.Equal(t, 2, ask[int](api, request{Op: "purge"}))

		held := r.enqueue(job)
		r.startWorker()
		r.awaitRuns(1) // A worker misses the requests that precede its start.
		listed := r.awaitIn(active, held)
		require.Equal(t, job.Task, listed.Task)
		r.requireArguments(t, job, listed)

		job.ID = customID
		ask[any](api, request{Op: "delete", ID: customID})
		r.enqueue(job)
		r.release()
		for id, want := range map[string]string{held: "SUCCESS", customID: "REVOKED"} {
			r.await(want, func() bool { return ask[string](api, request{Op: "result", ID: id}) == want })
		}
		require.Equal(t, []string{held}, idsOf(r.runs()))
	})
}
