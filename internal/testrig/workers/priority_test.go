package workers

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

// usePriority makes the later jobs of both clients have that priority.
func (r *rig) usePriority(priority int) {
	r.settings.Priority = priority
	r.ours = nil
	r.theirs = nil
}

func TestPriority(t *testing.T) {
	each(t, []*framework{celery, bullmq}, func(t *testing.T, r *rig) { r.checkPriorities(3, 9) })
}

func TestPriorityWithOwnSteps(t *testing.T) {
	each(t, []*framework{celery}, func(t *testing.T, r *rig) {
		r.settings.PrioritySep = ":"
		r.checkPriorities(4, 5)
	})
}

func TestLastPriority(t *testing.T) {
	each(t, []*framework{bullmq}, func(t *testing.T, r *rig) { r.checkPriorities(1<<21-2, 1<<21-1) })
}

// checkPriorities checks that jobs run by priority and then in order, and that one wakes an idle worker.
func (r *rig) checkPriorities(urgent, slow int) {
	r.usePriority(slow)
	for _, name := range []string{"plain", "due"} {
		job := r.variants()[name]
		r.compareKeys(name, func() { r.client().add(job) }, func() { r.enqueueAlone(job) })
	}
	job := r.job("record", "1")
	last := []string{r.enqueue(job), r.client().add(job), r.enqueue(job)}
	r.usePriority(urgent)
	ids := append([]string{r.client().add(job), r.enqueue(job)}, last...)
	r.startWorker()
	r.awaitRuns(len(ids))
	r.awaitIdle()
	ids = append(ids, r.enqueue(job))
	require.Equal(r.tb, ids, idsOf(r.awaitRuns(len(ids))))
}

// A job that becomes due during a pause keeps its priority.
func TestPriorityInPause(t *testing.T) {
	each(t, []*framework{bullmq}, func(t *testing.T, r *rig) {
		r.client().do("pause")
		job, due := r.job("record", "1"), r.job("record", "2")
		r.usePriority(9)
		slow := r.enqueue(job)
		r.usePriority(1)
		due.Due = time.Now().Add(500 * time.Millisecond)
		urgent := r.enqueue(due)
		r.await("the due time", func() bool { return time.Now().After(due.Due) })
		require.Equal(t, []string{urgent, slow}, r.resume(2))
	})
}
