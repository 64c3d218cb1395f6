package redis

import (
	"context"
	"fmt"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

func deadJobsOf(t *testing.T, w StreamWorker) (jobs []DeadJob) {
	for job, err := range w.Dead(bg) {
		require.NoError(t, err)
		jobs = append(jobs, job)
	}
	return jobs
}

func requireSettled(t *testing.T, want int) func(int, error) {
	return func(n int, err error) {
		t.Helper()
		require.NoError(t, err)
		require.Equal(t, want, n)
	}
}

func TestWorkerListsRequeuesAndDeletesItsDeadJobs(t *testing.T) {
	s, _ := withJobs(t, 230)
	w := workerOf(patientClient(t, s), func(_ context.Context, j *Job) error { return fmt.Errorf("%s: %w", j.ID, ErrDoNotRetry) })
	w.DeadStream = ""
	s.Text("XADD", deadJobs, "*", "dead.group", "other", "n", "foreign")
	stop := runWorker(t, w)
	awaitEntries(t, s, "jobs", 0)
	stop()

	dead := deadJobsOf(t, w)
	require.Len(t, dead, 230)
	require.Equal(t, map[string]string{"n": "0"}, dead[0].Fields)
	require.True(t, strings.HasPrefix(dead[0].Error, dead[0].JobID+": "))
	for range w.Dead(bg) {
		break
	}

	require.ErrorContains(t, second(w.DeleteDead(bg, "-")), "must be complete")
	requireSettled(t, 1)(w.DeleteDead(bg, dead[0].ID, dead[0].ID))
	requireSettled(t, 1)(w.Requeue(bg, dead[0].ID, dead[1].ID))
	require.Contains(t, fmt.Sprint(rowsOf(t, s, "XRANGE", "jobs", "-", "+")), " [n 1]]")
	requireSettled(t, 228)(w.RequeueAll(bg))
	requireSettled(t, 0)(w.DeleteAllDead(bg))
	require.Equal(t, [2]int{229, 1}, [2]int{s.Int("XLEN", "jobs"), s.Int("XLEN", deadJobs)})

	require.ErrorContains(t, second(StreamWorker{}.RequeueAll(bg)), "needs a Client")
}

func TestRequeueTakesNoJobOfAnotherStream(t *testing.T) {
	s, c := withJobs(t, 2)
	w := workerOf(c, rejectJob)
	w.DeadStream = "{jobs}:shared"
	stop := runWorker(t, w)
	awaitEntries(t, s, "jobs", 0)
	stop()

	other := w
	other.Options.Stream = "{jobs}:other"
	require.Empty(t, deadJobsOf(t, other))
	requireSettled(t, 0)(other.RequeueAll(bg))
	requireSettled(t, 0)(other.DeleteDead(bg, deadJobsOf(t, w)[0].ID))

	unnamed := s.Text("XADD", w.DeadStream, "*", "dead.error", "old", "dead.group", "workers", "dead.id", "1-0", "n", "old")
	n, err := w.RequeueAll(bg)
	require.Equal(t, 2, n)
	require.ErrorContains(t, err, "pass the ids")
	require.Equal(t, unnamed, deadJobsOf(t, w)[0].ID)
	requireSettled(t, 1)(w.Requeue(bg, unnamed))
	require.NotContains(t, fmt.Sprint(rowsOf(t, s, "XRANGE", "jobs", "-", "+")), "dead.")
}

func TestARefusedRequeueDoublesNoJob(t *testing.T) {
	skipOnCluster(t, "its user lacks a cluster's rights")
	s, c := withJobs(t, 0)
	s.Text("XADD", deadJobs, "*", "dead.group", "workers", "n", "0")
	w := workerOf(c, nil)
	for _, rules := range []string{"+@all -xadd", "+@all -xdel (+xdel ~jobs)", "+@all -xdel"} {
		words := strings.SplitN(rules, " ", 3)
		if _, err := s.Do(append([]string{"ACL", "SETUSER", "default", "reset", "on", "nopass", "~*"}, words...)...); err != nil {
			continue // Redis 6.2 has no selectors
		}
		require.Error(t, second(w.RequeueAll(bg)), rules)
		require.Equal(t, [2]int{0, 1}, [2]int{s.Int("XLEN", "jobs"), s.Int("XLEN", deadJobs)}, rules)
	}
}
