package enqueue_test

import (
	"fmt"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/enqueue"
	"github.com/fdengine/fullduplex/redis"
)

// These tests change a queue as programs do that know only its stream and its parked jobs.

func TestScheduledJobsThatAnotherProgramHasParkedHideNoWaitingOne(t *testing.T) {
	for _, scheduled := range []int{5, 1500} {
		t.Run(fmt.Sprint(scheduled), func(t *testing.T) {
			r := newSetRig(t)
			r.addAll(scheduled, func(int) enqueue.Job { return enqueue.Job{Queue: "a", Due: time.Now().Add(time.Hour)} })
			planned := streamOf("a") + ":planned"
			r.server.Int("COPY", planned, "copy")
			stop := r.run(succeed)
			r.await(func() bool { return r.server.Int("EXISTS", planned) == 0 })
			stop()
			r.server.Text("RENAME", "copy", planned)
			r.add(3, "a")

			status := r.status("a")
			require.Equal(t, [2]int64{3, int64(scheduled)}, [2]int64{status.Waiting(), status.Scheduled})
			require.Len(t, r.ids("a", redis.Scheduled), scheduled)

			r.addAll(120, func(int) enqueue.Job { return enqueue.Job{Queue: "a", Due: time.Now().Add(time.Minute)} })
			require.Len(t, r.ids("a", redis.Waiting), 3)
			require.Equal(t, 3, r.count(r.worker.Queue("a").CancelAll(t.Context(), redis.Waiting, "")))
		})
	}
}

func TestRetriesThatAnotherProgramHasRemovedHideNoScheduledJob(t *testing.T) {
	for _, retries := range []int{3, 300} {
		t.Run(fmt.Sprint(retries), func(t *testing.T) {
			r := newSetRig(t)
			r.add(retries, "a")
			r.addAll(3, func(int) enqueue.Job { return enqueue.Job{Queue: "a", Due: time.Now().Add(5 * time.Hour)} })
			stop := r.run(retryInAnHour)
			later := streamOf("a") + ":later:workers"
			r.await(func() bool { return r.server.Int("ZCARD", later) == retries+3 })
			stop()
			for i := range 3 {
				entry := r.server.Text("HGET", streamOf("a")+":ids", fmt.Sprint("a/", i))
				r.server.Int("XDEL", streamOf("a"), entry)
				r.server.Int("ZREM", later, entry+" 1")
			}

			require.Len(t, r.ids("a", redis.Scheduled), 3)
		})
	}
}

func TestAPlainEntryWithADueTimeWaitsUntilAWorkerHasSeenIt(t *testing.T) {
	r := newSetRig(t)
	id := r.server.Text("XADD", streamOf("a"), "*", "fd.due", fmt.Sprint(time.Now().Add(time.Hour).UnixMilli()))
	require.EqualValues(t, 1, r.status("a").Waiting())
	require.Equal(t, redis.Waiting, r.job("a", id).State)
	require.Equal(t, []string{id}, r.ids("a", redis.Waiting))

	found, err := r.worker.Queue("a").Reschedule(t.Context(), id, time.Now().Add(-time.Minute))
	require.NoError(t, err)
	require.True(t, found)
	r.run(succeed)
	r.awaitEmpty("a")
}

func TestACancelOfWaitingJobsSparesAPlainEntryWithADueTime(t *testing.T) {
	r := newSetRig(t)
	id := r.server.Text("XADD", streamOf("a"), "*", "fd.due", fmt.Sprint(time.Now().Add(time.Hour).UnixMilli()))
	r.add(3, "a")

	require.Equal(t, 3, r.count(r.worker.Queue("a").CancelAll(t.Context(), redis.Waiting, "")))
	require.Equal(t, []string{id}, r.ids("a", redis.Scheduled))
}
