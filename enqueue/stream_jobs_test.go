package enqueue_test

import (
	"context"
	"encoding/base64"
	"fmt"
	"math"
	"os"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/enqueue"
	"github.com/fdengine/fullduplex/fdengine"
	"github.com/fdengine/fullduplex/redis"
)

func (r *setRig) jobs(queue string, state redis.JobState) (jobs []redis.JobInfo) {
	r.Helper()
	for job, err := range r.worker.Queue(queue).Jobs(r.Context(), state) {
		require.NoError(r, err)
		jobs = append(jobs, job)
	}
	return jobs
}

func (r *setRig) ids(queue string, state redis.JobState) (ids []string) {
	r.Helper()
	for _, job := range r.jobs(queue, state) {
		ids = append(ids, job.ID)
	}
	return ids
}

// job returns the zero value if there is none.
func (r *setRig) job(queue, id string) redis.JobInfo {
	r.Helper()
	job, found, err := r.worker.Queue(queue).Job(r.Context(), id)
	require.NoError(r, err)
	require.Equal(r, found, job.ID == id)
	return job
}

func (r *setRig) addAll(n int, job func(i int) enqueue.Job) {
	stored := make(chan error, n)
	for i := range n {
		require.NoError(r, r.producer.EnqueueAsync(r.Context(), job(i), func(_ string, err error) { stored <- err }))
	}
	for range n {
		require.NoError(r, <-stored)
	}
}

// keysOf returns the suffixes of a queue's keys, without those of its producers.
func (r *setRig) keysOf(queue string) (suffixes []string) {
	keys, err := r.server.Do("KEYS", streamOf(queue)+":*")
	require.NoError(r, err)
	for _, key := range keys.([]any) {
		if suffix := strings.TrimPrefix(key.(string), streamOf(queue)); !strings.HasPrefix(suffix, ":producer:") {
			suffixes = append(suffixes, suffix)
		}
	}
	slices.Sort(suffixes)
	return suffixes
}

func retryInAnHour(context.Context, *redis.Job) error { return redis.RetryAfter(time.Hour, errHandler) }

// seeAndSteer brings a job into each state, and then all to their end. It needs no witness, so it runs on any deployment.
func (r *setRig) seeAndSteer(queue string) {
	q, ctx := r.worker.Queue(queue), r.Context()
	far := time.Date(9999, 1, 1, 0, 0, 0, 0, time.UTC)
	require.NoError(r, q.Pause(ctx))
	for _, j := range []enqueue.Job{
		{ID: "run", Payload: []byte("a\x00\xff b"), Headers: map[string]string{"k": "1 2"}}, {ID: "retry"}, {ID: "dead", Tries: 1},
		{ID: "done", Task: "sum 2"}, {ID: "far\x00", Due: far, Task: "letter"}, {ID: "other", Due: far}, {ID: "snooze"},
		{ID: "slow", Tries: 1, Timeout: time.Millisecond},
	} {
		j.Queue = queue
		require.NoError(r, r.enqueue(j))
	}
	require.Equal(r, []string{"run", "retry", "dead", "done", "snooze", "slow"}, r.ids(queue, redis.Waiting))
	require.Equal(r, []string{"far\x00", "other"}, r.ids(queue, redis.Scheduled))
	status := r.status(queue)
	require.Equal(r, [2]int64{6, 2}, [2]int64{status.Waiting(), status.Scheduled})

	var mended atomic.Bool
	canceled := make(chan error, 1)
	r.worker.Keep, r.worker.TTR = time.Hour, 6*time.Second
	stop := r.run(func(ctx context.Context, j *redis.Job) error {
		switch {
		case j.ID == "done" || mended.Load():
			return j.SetResult([]byte("4 2"))
		case j.ID == "snooze":
			return redis.Snooze(time.Hour)
		case j.ID == "run":
			<-ctx.Done()
			canceled <- context.Cause(ctx)
		case j.ID == "slow":
			<-ctx.Done()
		}
		return retryInAnHour(ctx, j)
	})
	limits := redis.Limits{Running: 5, PerSecond: 500.5}
	require.NoError(r, q.SetLimits(ctx, limits))
	require.NoError(r, q.Resume(ctx))
	r.await(func() bool {
		return r.status(queue) == redis.StreamStatus{Entries: 5, Pending: 2, Running: 1, Retrying: 1, Scheduled: 3, Dead: 2, Limits: limits}
	})

	for state, want := range map[redis.JobState][]string{
		redis.Running: {"run"}, redis.Retrying: {"retry"}, redis.Dead: {"dead", "slow"}, redis.Done: {"done"},
		redis.Scheduled: {"snooze", "far\x00", "other"}, redis.Waiting: nil,
	} {
		require.Equal(r, want, r.ids(queue, state), state)
	}
	host, err := os.Hostname()
	require.NoError(r, err)
	running, retry := r.job(queue, "run"), r.job(queue, "retry")
	require.Equal(r, fmt.Sprint(host, ":", os.Getpid()), running.Worker)
	require.Equal(r, []byte("a\x00\xff b"), running.Payload())
	require.Equal(r, map[string]string{"k": "1 2"}, running.Headers())
	require.Equal(r, [2]string{"1", errHandler.Error()}, [2]string{fmt.Sprint(retry.Tries), retry.Error})
	require.WithinDuration(r, time.Now().Add(time.Hour), retry.Time, 10*time.Minute)
	done := r.job(queue, "done")
	require.Equal(r, [2]string{"sum 2", "4 2"}, [2]string{done.Task(), string(done.Result)})
	require.Equal(r, far, r.job(queue, "other").Time.UTC())
	require.Equal(r, [2]int{1, 0}, [2]int{r.job(queue, "dead").Tries, r.job(queue, "snooze").Tries})

	require.Equal(r, 1, r.count(q.CancelAll(ctx, redis.Scheduled, "letter")))
	require.Equal(r, 1, r.count(q.CancelAll(ctx, redis.Running, "")))
	require.ErrorIs(r, <-canceled, redis.ErrReservationLost)
	mended.Store(true)
	found, err := q.Reschedule(ctx, "other", time.Now())
	require.True(r, found, err)
	require.Equal(r, []int{1, 1, 2}, []int{r.count(q.RunNow(ctx, redis.Retrying)), r.count(q.RunNow(ctx, redis.Scheduled)), r.count(q.RequeueAll(ctx))})
	require.NoError(r, q.SetLimits(ctx, redis.Limits{}))
	r.await(func() bool { return r.status(queue) == redis.StreamStatus{} })
	stop()

	require.Equal(r, 2, r.job(queue, "retry").Tries)
	require.Len(r, r.ids(queue, redis.Done), 6)
	require.Zero(r, r.job(queue, "run"))
	require.NoError(r, r.worker.SetLimits(ctx, limits))
	stored, err := r.worker.Limits(ctx)
	require.Equal(r, limits, stored, err)
	require.NoError(r, r.worker.SetLimits(ctx, redis.Limits{}))
	require.NoError(r, q.Delete(ctx))
}

func TestEachStateCanBeSeenAndChanged(t *testing.T) {
	r := newSetRig(t)
	r.seeAndSteer("a")
	require.Empty(t, r.keysOf("a"))
}

func TestEachStateCanBeSeenAndChangedBehindAKeyPrefix(t *testing.T) {
	r := newSetRig(t)
	r.client = r.client.WithInterceptors(redis.Interceptor{Key: func(_ context.Context, key string) string { return "shop:" + key }})
	r.worker.Client = r.client
	r.produce(enqueue.StreamOptions{})
	r.seeAndSteer("a")

	keys, err := r.server.Do("KEYS", "hooks*")
	require.NoError(t, err)
	require.Empty(t, keys)
}

func TestBadArgumentsOfAQueueAreRefused(t *testing.T) {
	r := newSetRig(t)
	r.add(2, "a")
	q, ctx := r.worker.Queue("a"), t.Context()
	listing := func(state redis.JobState, cursor string) error {
		for _, err := range q.JobsAfter(ctx, state, cursor) {
			return err
		}
		return nil
	}
	_, _, noID := q.Job(ctx, "")
	_, _, noName := r.worker.Queue("{a}").Job(ctx, "x")
	errs := []error{
		noID, noName, r.worker.Queue(" ").Pause(ctx), second(q.Reschedule(ctx, "", time.Now())),
		second(q.Reschedule(ctx, "a/0", time.Date(10000, 1, 1, 0, 0, 0, 0, time.UTC))),
		second(q.Reschedule(ctx, "a/0", time.Unix(math.MaxInt64, 0))),
		second(q.Reschedule(ctx, "a/0", time.Date(10000, 1, 1, 0, 0, 0, -1, time.UTC))), // it would be rounded up
		second(r.worker.Queue("{a}").Requeue(ctx)), listing(redis.Waiting, base64.RawURLEncoding.EncodeToString([]byte("waiting - 100-0"))+"!"),
		second(q.RunNow(ctx, redis.Dead)), second(q.CancelAll(ctx, redis.Done, "")), second(q.CancelAll(ctx, "", "")),
		listing("failed", ""), listing(redis.Waiting, "x"), listing(redis.Dead, r.jobs("a", redis.Waiting)[0].Cursor),
	}
	for _, forged := range []string{
		"retrying 0x_1p4 1-0", "retrying 0x1p4 1-0", "retrying NaN 1-0", "retrying soon 1-0", "retrying 1 ", "retrying - 1-0",
		"running 1 1-0", "dead 1 1-0", "waiting - ", "waiting - x",
	} {
		state, _, _ := strings.Cut(forged, " ")
		errs = append(errs, listing(redis.JobState(state), base64.RawURLEncoding.EncodeToString([]byte(forged))))
	}
	for _, l := range []redis.Limits{{Running: -1}, {PerSecond: -1}, {PerSecond: math.NaN()}, {PerSecond: math.Inf(1)}, {PerSecond: 1e-9}} {
		errs = append(errs, q.SetLimits(ctx, l), r.worker.SetLimits(ctx, l))
	}

	for i, err := range errs {
		require.ErrorIs(t, err, redis.ErrInvalidArgument, i)
		require.Equal(t, fdengine.NotSent, fdengine.FateOf(err), i)
	}
	require.Equal(t, []string{":ids"}, r.keysOf("a"))
	require.Len(t, r.ids("a", redis.Waiting), 2)
}

func TestValuesAtTheirBoundsAreAccepted(t *testing.T) {
	r := newSetRig(t)
	name := strings.Repeat("x", 1000)
	require.NoError(t, r.enqueue(enqueue.Job{Queue: name, ID: "x"}))
	r.moveTo(name, "x", time.Date(9999, 12, 31, 23, 59, 59, 999e6, time.UTC))
	require.NoError(t, r.worker.Queue(name).SetLimits(t.Context(), redis.Limits{PerSecond: 1e6}))

	// The worker has passed the first job once the second has run.
	r.server.Text("XADD", streamOf(name), "*", "fd.due", "0", "fd.tries", "0", "fd.timeout", "0")
	r.run(succeed)
	r.awaitStarted(1)
	require.Equal(t, []string{"x"}, r.ids(name, redis.Scheduled))
}

func TestRescheduleReportsAMissingJob(t *testing.T) {
	r := newSetRig(t)
	found, err := r.worker.Queue("a").Reschedule(t.Context(), "x", time.Now())
	require.False(t, found, err)
}

func TestAListOfRunningOrDeadJobsGoesOnAfterACursor(t *testing.T) {
	for state, handle := range map[redis.JobState]handler{redis.Running: hang, redis.Dead: reject} {
		t.Run(string(state), func(t *testing.T) {
			r := newSetRig(t)
			r.add(2, "a")
			r.run(handle)
			r.await(func() bool { return len(r.ids("a", state)) == 2 })

			jobs := r.jobs("a", state)
			var rest []string
			for job, err := range r.worker.Queue("a").JobsAfter(t.Context(), state, jobs[0].Cursor) {
				require.NoError(t, err)
				rest = append(rest, job.ID)
			}
			require.Equal(t, []string{jobs[1].ID}, rest)
		})
	}
}

func TestAListGoesOnAfterACursorWhoseJobIsGone(t *testing.T) {
	r := newSetRig(t)
	due := time.Now().Add(time.Hour)
	r.addAll(250, func(i int) enqueue.Job { return enqueue.Job{Queue: "a", ID: fmt.Sprint("parked", i), Due: due} })
	r.add(250, "a")
	r.worker.Parallel = 32
	stop := r.run(retryInAnHour)
	r.await(func() bool { return r.status("a").Retrying == 250 })
	stop()
	r.addAll(250, func(i int) enqueue.Job { return enqueue.Job{Queue: "a", ID: fmt.Sprint("unread", i), Due: due} })
	r.addAll(250, func(i int) enqueue.Job { return enqueue.Job{Queue: "a", ID: fmt.Sprint("new", i)} })

	for state, n := range map[redis.JobState]int{redis.Scheduled: 500, redis.Retrying: 250, redis.Waiting: 250} {
		want := r.ids("a", state)
		require.Len(t, slices.Compact(slices.Sorted(slices.Values(want))), n)

		var got []string
		for cursor := ""; len(got) < n; {
			page := 0
			for job, err := range r.worker.Queue("a").JobsAfter(t.Context(), state, cursor) {
				require.NoError(t, err)
				got, cursor = append(got, job.ID), job.Cursor
				page++
				if page == 37 {
					require.True(t, r.cancel("a", job.ID))
					break
				}
			}
			require.Positive(t, page)
		}
		require.Equal(t, want, got, state)
	}
}

func TestAListLeavesOutLaterJobs(t *testing.T) {
	r := newSetRig(t)
	r.add(150, "a")
	listed := 0
	for _, err := range r.worker.Queue("a").Jobs(t.Context(), redis.Waiting) {
		require.NoError(t, err)
		require.NoError(t, r.enqueue(enqueue.Job{Queue: "a"}))
		listed++
		require.LessOrEqual(t, listed, 150)
	}
	require.Equal(t, 150, listed)
}

func TestAListLeavesOutJobsThatAreDoneLater(t *testing.T) {
	r := newSetRig(t)
	r.worker.Keep = time.Hour
	r.add(150, "a")
	r.run(succeed)
	r.awaitEmpty("a")

	listed := 0
	for _, err := range r.worker.Queue("a").Jobs(t.Context(), redis.Done) {
		require.NoError(t, err)
		listed++
		if listed == 1 {
			time.Sleep(2 * time.Millisecond) // the server's clock counts those
			r.addAll(20, func(int) enqueue.Job { return enqueue.Job{Queue: "a"} })
			r.awaitEmpty("a")
		}
	}
	require.Equal(t, 150, listed)
}

func TestRunNowRunsEachRetryOnce(t *testing.T) {
	r := newSetRig(t)
	r.add(1000, "a")
	r.worker.Parallel = 32
	r.run(retryInAnHour)
	r.await(func() bool { return r.status("a").Retrying == 1000 })

	require.NoError(t, second(r.producer.Enqueue(t.Context(), enqueue.Job{Queue: "a", Due: time.Now().Add(time.Hour)})))
	require.Equal(t, 1000, r.count(r.worker.Queue("a").RunNow(t.Context(), redis.Retrying)))
	r.await(func() bool { return r.status("a").Retrying == 1000 })
	for _, job := range r.jobs("a", redis.Retrying) {
		require.Equal(t, 2, job.Tries)
	}
}

// The server's commands stand for its time, which depends on the machine.
func TestLookupsCostNoMoreInALargeQueue(t *testing.T) {
	r := newSetRig(t)
	r.worker.Parallel = 32
	cost := func(queue string, jobs int) (commands []int) {
		r.add(jobs, queue)
		stop := r.run(retryInAnHour)
		r.await(func() bool { return r.status(queue).Retrying == int64(jobs) })
		stop()
		r.addAll(jobs, func(int) enqueue.Job { return enqueue.Job{Queue: queue} })
		r.addAll(jobs, func(int) enqueue.Job { return enqueue.Job{Queue: queue, Due: time.Now().Add(2 * time.Hour)} })
		require.NoError(t, r.worker.Queue(queue).Pause(t.Context()))

		measure := func(call func()) {
			before := r.calls("xrange") + r.calls("zcount") + r.calls("zrange") + r.calls("zmscore")
			call()
			commands = append(commands, r.calls("xrange")+r.calls("zcount")+r.calls("zrange")+r.calls("zmscore")-before)
		}
		measure(func() { r.status(queue) })
		measure(func() { r.job(queue, queue+"/7") })
		for _, state := range []redis.JobState{redis.Waiting, redis.Scheduled, redis.Retrying, redis.Running} {
			measure(func() {
				for range r.worker.Queue(queue).Jobs(t.Context(), state) {
					break
				}
			})
		}
		return commands
	}
	require.Equal(t, cost("small", 200), cost("large", 2000))
}

func TestAPageHasAboutAMegabyte(t *testing.T) {
	r := newSetRig(t)
	r.addAll(12, func(int) enqueue.Job { return enqueue.Job{Payload: make([]byte, 400<<10)} })
	o := redis.Options{Addr: r.server.Addr()}
	o.Engine.MaxReply = 2 << 20
	r.worker.Client = connect(t, o)
	require.Len(t, r.jobs("", redis.Waiting), 12)
}

func TestJobsThatAreOverdueTogetherRunInTheOrderOfTheirTimes(t *testing.T) {
	const jobs = 450
	r := newSetRig(t)
	r.worker.Parallel = 1
	for i := range jobs { // as if they were added before their times
		entry := r.server.Text("XADD", streamOf("a"), "*", "fd.id", fmt.Sprint(jobs-1-i), "fd.due", fmt.Sprint(1e12-i))
		r.server.Int("ZADD", streamOf("a")+":planned", fmt.Sprint(1e12-i), entry)
	}

	next := 0
	r.run(func(_ context.Context, j *redis.Job) error {
		assert.Equal(t, fmt.Sprint(next), j.ID)
		next++
		return nil
	})
	r.awaitEmpty("a")
	require.Empty(t, r.keysOf("a"))
}

func TestOverdueJobsWhoseTimesAgreeKeepTheirOrder(t *testing.T) {
	r := newSetRig(t)
	r.worker.PerQueue = 1
	var want, got []string
	for i := range 40 { // every third has no time
		entry, id := fmt.Sprint("1-", i), fmt.Sprint(i)
		fields := []string{"XADD", streamOf("a"), entry, "fd.id", id}
		if i%3 > 0 {
			due := fmt.Sprint(1000 + i/20)
			fields = append(fields, "fd.due", due)
			r.server.Int("ZADD", streamOf("a")+":planned", due, entry)
		}
		r.server.Text(fields...)
		want = append(want, id)
	}

	stop := r.run(func(_ context.Context, j *redis.Job) error {
		got = append(got, j.ID)
		return nil
	})
	r.awaitEmpty("a")
	stop()
	require.Equal(t, want, got)
	require.Empty(t, r.keysOf("a"))
}

func TestARescheduledJobKeepsItsIDAndItsNewTime(t *testing.T) {
	r := newSetRig(t)
	r.produce(enqueue.StreamOptions{Remember: time.Hour})
	r.worker.Backoff = func(int, error) time.Duration { return 0 }
	q, far := r.worker.Queue("a"), time.Now().Add(time.Hour)
	require.NoError(t, r.enqueue(enqueue.Job{Queue: "a", ID: "sooner", Due: far, Payload: []byte("x")}))
	require.NoError(t, r.enqueue(enqueue.Job{Queue: "a", ID: "later"}))
	found, err := q.Reschedule(t.Context(), "later", far)
	require.True(t, found, err)
	r.run(func(_ context.Context, j *redis.Job) error { return map[int]error{1: errHandler}[j.Deliveries] })
	r.await(func() bool { return r.server.Int("ZCARD", streamOf("a")+":later:workers") == 2 })

	found, err = q.Reschedule(t.Context(), "sooner", time.Time{})
	require.True(t, found, err)
	r.await(func() bool { return r.status("a").Entries == 1 })
	require.Equal(t, map[string][]int{"sooner": {1, 2}}, r.deliveries())
	require.ErrorIs(t, r.enqueue(enqueue.Job{Queue: "a", ID: "sooner"}), enqueue.ErrExists)
	require.WithinDuration(t, far, r.job("a", "later").Time, time.Millisecond)
}

func TestALowerTTRMovesNoRetry(t *testing.T) {
	r := newSetRig(t)
	r.add(1, "a")
	r.worker.TTR = 5 * time.Minute
	stop := r.run(func(context.Context, *redis.Job) error { return redis.RetryAfter(4*time.Minute, nil) })
	r.await(func() bool { return r.status("a").Retrying == 1 })
	stop()

	r.worker.TTR = time.Second
	r.run(succeed)
	r.awaitIdle()
	require.Equal(t, map[string][]int{"a/0": {1}}, r.deliveries())
}

func TestNoJobRunsBeforeItIsDueByTheWorkersClock(t *testing.T) {
	r := newSetRig(t)
	require.NoError(t, r.enqueue(enqueue.Job{Queue: "a", ID: "x", Due: time.Now().Add(time.Hour)}))
	later := streamOf("a") + ":later:workers"
	r.server.Text("XGROUP", "CREATE", streamOf("a"), "workers", "$")
	r.server.Int("ZADD", later, "0", r.entryOf("x")+" 0") // as if the server's clock were ahead
	r.run(succeed)
	r.await(func() bool { return r.started() > 0 || r.server.Int("ZCOUNT", later, "1", "+inf") == 1 })
	require.Zero(t, r.started())
}

func TestAScheduledJobCountsAsOneDelivery(t *testing.T) {
	r := newSetRig(t)
	r.addAll(20, func(int) enqueue.Job { return enqueue.Job{Due: time.Now().Add(time.Second)} })
	stop := r.run(succeed)
	r.awaitEmpty("default")
	stop()
	require.Equal(t, redis.ConsumerStats{Delivered: 20, Deleted: 20}, r.client.Stats().Consumers)
}

func TestStatsCountEachEndingOfAJob(t *testing.T) {
	r := newSetRig(t)
	r.add(4, "a")
	r.server.Int("ZADD", streamOf("a")+":later:workers", "0", "1-0 1") // a retry whose entry is gone
	stop := r.run(func(_ context.Context, j *redis.Job) error {
		if j.Deliveries > 1 {
			return nil
		}
		return map[string]error{"a/0": redis.RetryAfter(0, nil), "a/1": redis.ErrDoNotRetry, "a/2": redis.Snooze(time.Hour)}[j.ID]
	})
	r.await(func() bool { return r.status("a") == redis.StreamStatus{Entries: 1, Scheduled: 1, Dead: 1} })
	stop()

	want := redis.ConsumerStats{Delivered: 5, Redelivered: 1, Deleted: 3, Released: 2, Dead: 1, Trimmed: 1}
	require.Equal(t, want, r.client.Stats().Consumers)
	require.Equal(t, map[string]redis.ConsumerStats{streamOf("a"): want}, r.client.Stats().Queues)
}

func TestTheWaitOfAQueueLeavesOutScheduledJobs(t *testing.T) {
	r := newSetRig(t)
	hourAgo := time.Now().Add(-time.Hour).UnixMilli()
	plan := func(entry string, due int64) {
		r.server.Text("XADD", streamOf("a"), entry, "fd.due", fmt.Sprint(due))
		r.server.Int("ZADD", streamOf("a")+":planned", fmt.Sprint(due), entry)
	}
	plan(fmt.Sprint(hourAgo, "-0"), hourAgo+7_200_000)
	require.Equal(t, redis.StreamStatus{Entries: 1, Scheduled: 1}, r.status("a"))

	plan(fmt.Sprint(hourAgo+1, "-0"), hourAgo+1_800_000)
	require.InDelta(t, 35, r.status("a").Wait.Minutes(), 5)
}

func TestKeptJobsGoAfterTheirTime(t *testing.T) {
	r := newSetRig(t)
	r.worker.Keep, r.worker.Parallel = time.Second, 32
	r.add(1500, "a")
	r.run(succeed)
	r.awaitEmpty("a")
	r.await(func() bool { return len(r.ids("a", redis.Done)) == 0 })
	require.Zero(t, r.job("a", "a/1499"))

	r.server.Int("ZADD", setNames, "1", "a") // in place of its routine check
	r.await(func() bool { return len(r.keysOf("a")) == 0 })
}

func TestACanceledJobIsNotTakenForAnEarlierOneThatIsDone(t *testing.T) {
	r := newSetRig(t)
	r.worker.Keep = time.Hour
	r.add(1, "a")
	stop := r.run(succeed)
	r.awaitEmpty("a")
	stop()
	require.InDelta(t, 3_600_000, r.server.Int("PTTL", streamOf("a")+":done"), 600_000)

	r.add(1, "a")
	require.Equal(t, redis.Waiting, r.job("a", "a/0").State)
	require.Empty(t, r.ids("a", redis.Done))
	require.True(t, r.cancel("a", "a/0"))
	require.Zero(t, r.job("a", "a/0"))
}

func TestAResultAboveTheLimitIsRefused(t *testing.T) {
	r := newSetRig(t)
	r.worker.Keep = time.Hour
	r.add(1, "a")
	r.run(func(_ context.Context, j *redis.Job) error {
		assert.NoError(t, j.SetResult(make([]byte, 1<<20)))
		assert.ErrorIs(t, j.SetResult(make([]byte, 1<<20+1)), redis.ErrInvalidArgument)
		return nil
	})
	r.awaitEmpty("a")
	require.Len(t, r.job("a", "a/0").Result, 1<<20)
}

func TestSetResultDoesNothingWithoutKeep(t *testing.T) {
	r := newSetRig(t)
	r.add(1, "a")
	r.run(func(_ context.Context, j *redis.Job) error {
		assert.NoError(t, j.SetResult(make([]byte, 1<<20+1)))
		return nil
	})
	r.awaitEmpty("a")
	require.Zero(t, r.job("a", "a/0"))

	require.NoError(t, new(redis.Job).SetResult(nil), "the test of a handler makes such a job")
}

func TestAJobWithManyTriesIsFoundAndCanceled(t *testing.T) {
	r := newSetRig(t)
	r.add(2, "a")
	r.worker.Tries, r.worker.TTR = math.MaxInt, time.Hour
	key, later := streamOf("a"), fmt.Sprint(time.Now().Add(time.Hour).UnixMilli())
	r.server.Text("XGROUP", "CREATE", key, "workers", "$")
	r.server.Int("ZADD", key+":later:workers", "0", r.server.Text("HGET", key+":ids", "a/0")+" 5000", later, r.server.Text("HGET", key+":ids", "a/1")+" 700")
	r.run(retryInAnHour)
	r.await(func() bool { return r.status("a").Retrying == 1 })

	require.Equal(t, [2]int{5001, 700}, [2]int{r.job("a", "a/0").Tries, r.job("a", "a/1").Tries})
	require.True(t, r.cancel("a", "a/0") && r.cancel("a", "a/1"))
	require.Empty(t, r.keysOf("a"))
}
