package enqueue_test

import (
	"context"
	"fmt"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/enqueue"
	"github.com/fdengine/fullduplex/redis"
)

func TestNoJobIsTakenOncePauseHasReturned(t *testing.T) {
	r := newSetRig(t)
	r.add(3000, "a")
	for range 3 {
		r.run(func(context.Context, *redis.Job) error {
			time.Sleep(5 * time.Millisecond)
			return nil
		})
	}
	q := r.worker.Queue("a")
	for round := range 3 {
		r.awaitStarted(r.started() + 50)
		require.NoError(t, q.Pause(t.Context()))
		waiting := r.status("a").Waiting()

		r.add(1, fmt.Sprint("other", round))
		r.awaitEmpty(fmt.Sprint("other", round))
		r.await(func() bool { return r.status("a").Running == 0 })
		require.Equal(t, waiting, r.status("a").Waiting())
		require.NoError(t, q.Resume(t.Context()))
	}
	r.awaitStarted(r.started() + 50)
}

func TestPauseWaitsForJobsThatWereJustTaken(t *testing.T) {
	r := newSetRig(t)
	r.add(1, "a")
	r.readAs("other")
	began := time.Now()
	require.NoError(t, r.worker.Queue("a").Pause(t.Context()))
	require.GreaterOrEqual(t, time.Since(began), 100*time.Millisecond)
}

func TestAPauseHoldsBackRetriesAndExpiredJobs(t *testing.T) {
	r := newSetRig(t)
	r.add(2, "a")
	key := streamOf("a")
	r.server.Text("XGROUP", "CREATE", key, "workers", "$")
	r.server.Int("ZADD", key+":later:workers", "0", r.server.Text("HGET", key+":ids", "a/0")+" 1")
	require.NoError(t, second(r.server.Do("XCLAIM", key, "workers", "crashed", "0", r.server.Text("HGET", key+":ids", "a/1"), "IDLE", "7200000", "FORCE")))
	r.server.Text("CONFIG", "SET", "maxmemory", "1")
	require.NoError(t, r.worker.Queue("a").Pause(t.Context()))

	r.run(succeed)
	r.awaitIdle()
	require.Zero(t, r.started())
	require.NoError(t, r.worker.Queue("a").Resume(t.Context()))
	r.awaitEmpty("a")
}

func TestAQueueThatIsPausedBeforeItsFirstJobIsListed(t *testing.T) {
	r := newSetRig(t)
	require.NoError(t, r.worker.Queue("mistyped").Resume(t.Context()))
	require.NoError(t, r.worker.Queue("a").Pause(t.Context()))
	r.run(succeed)
	r.awaitIdle()
	require.Equal(t, []string{"a"}, r.queues())
	require.Equal(t, redis.StreamStatus{Paused: true}, r.status("a"))
}

func TestALimitOnRunningJobsHoldsOverAllWorkers(t *testing.T) {
	r := newSetRig(t)
	require.NoError(t, r.worker.SetLimits(t.Context(), redis.Limits{Running: 2}))
	require.NoError(t, r.worker.Queue("own").SetLimits(t.Context(), redis.Limits{Running: 5}))
	r.add(60, "own", "usual")
	r.worker.Parallel = 32
	r.worker.Backoff = func(int, error) time.Duration { return 0 }

	var mu sync.Mutex
	running, most := map[string]int{}, map[string]int{}
	count := func(queue string, change int) {
		mu.Lock()
		defer mu.Unlock()
		running[queue] += change
		most[queue] = max(most[queue], running[queue])
	}
	proceed := make(chan struct{})
	for range 3 {
		r.run(func(_ context.Context, j *redis.Job) error {
			count(j.Queue, 1)
			defer count(j.Queue, -1)
			<-proceed
			time.Sleep(time.Millisecond)
			return map[int]error{1: errHandler}[j.Deliveries]
		})
	}
	r.awaitStarted(7)
	close(proceed)
	r.awaitEmpty("own", "usual")

	mu.Lock()
	defer mu.Unlock()
	require.Equal(t, map[string]int{"own": 5, "usual": 2}, most)
}

func TestAFullQueueGoesOnOnceItHasRoom(t *testing.T) {
	r := newSetRig(t)
	require.NoError(t, r.worker.SetLimits(t.Context(), redis.Limits{Running: 1}))
	r.add(10, "a")
	r.worker.Parallel, r.worker.TTR = 32, time.Hour
	r.run(hang)

	for i, makeRoom := range []func() error{
		func() error { return second(r.worker.Queue("a").CancelAll(t.Context(), redis.Running, "")) },
		func() error { return r.worker.SetLimits(t.Context(), redis.Limits{Running: 2}) },
		func() error { return r.worker.Queue("a").SetLimits(t.Context(), redis.Limits{Running: 3}) },
	} {
		r.awaitIdle()
		require.Equal(t, i+1, r.started())
		require.NoError(t, makeRoom())
		r.awaitStarted(i + 2)
	}
}

func TestTheJobsOfACrashedWorkerReturnUnderALimit(t *testing.T) {
	r := newSetRig(t)
	r.add(4, "a")
	key := streamOf("a")
	r.server.Text("XGROUP", "CREATE", key, "workers", "0")
	require.NoError(t, second(r.server.Do("XREADGROUP", "GROUP", "workers", "crashed", "COUNT", "3", "STREAMS", key, ">")))
	for i := range 3 {
		entry := r.server.Text("HGET", key+":ids", r.ids("a", redis.Running)[i])
		require.NoError(t, second(r.server.Do("XCLAIM", key, "workers", "crashed", "0", entry, "IDLE", "7200000", "JUSTID")))
	}
	require.NoError(t, r.worker.Queue("a").SetLimits(t.Context(), redis.Limits{Running: 2}))

	r.run(hang)
	r.awaitStarted(2)
	r.awaitPolls(2)
	require.Equal(t, 2, r.started())
	for _, deliveries := range r.deliveries() {
		require.Equal(t, []int{2}, deliveries)
	}
}

// A slow machine only makes the starts later, so this checks the upper bound. The rate that workers reach is
// checked on a simulated clock, in package worker.
func TestARateHoldsOverAllWorkers(t *testing.T) {
	const jobs, perSecond = 40, 50
	r := newSetRig(t)
	require.NoError(t, r.worker.Queue("a").SetLimits(t.Context(), redis.Limits{PerSecond: perSecond}))
	r.add(jobs/2, "a")
	r.worker.Backoff = func(int, error) time.Duration { return 0 }

	began := time.Now()
	for range 3 {
		r.run(func(_ context.Context, j *redis.Job) error { return map[int]error{1: errHandler}[j.Deliveries] })
	}
	r.awaitEmpty("a")
	require.GreaterOrEqual(t, time.Since(began), (jobs-1)*time.Second/perSecond)
}

func TestAScheduledJobSpendsNoStartOfARate(t *testing.T) {
	r := newSetRig(t)
	require.NoError(t, r.worker.Queue("").SetLimits(t.Context(), redis.Limits{PerSecond: 1e-8}))
	r.addAll(300, func(int) enqueue.Job { return enqueue.Job{Due: time.Now().Add(time.Hour)} })
	r.add(2, "default")
	r.run(succeed)
	r.awaitIdle()
	require.Equal(t, 1, r.started())
}

func TestQueuesThatMayNotRunCostOnlyRoutineChecks(t *testing.T) {
	r, queues := newSetRig(t), tenants(60)
	r.worker.Parallel, r.worker.TTR = 100, time.Hour
	for i, queue := range queues {
		q := r.worker.Queue(queue)
		require.NoError(t, q.SetLimits(t.Context(), []redis.Limits{{Running: 1}, {PerSecond: 1e-4}, {}}[i%3]))
		if i%3 == 2 {
			require.NoError(t, q.Pause(t.Context()))
		}
	}
	r.add(3, queues...)
	r.run(hang)
	r.awaitStarted(40)
	r.awaitIdle()

	steps := r.calls("xlen")
	r.awaitPolls(3)
	require.Equal(t, [2]int{steps, 40}, [2]int{r.calls("xlen"), r.started()})
}
