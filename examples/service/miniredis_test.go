package main

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync/atomic"
	"testing"
	"time"

	"github.com/alicebob/miniredis/v2"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/enqueue"
	"github.com/fdengine/fullduplex/redis"
)

// These tests check the calls of the library that the service does not make, on miniredis.

func onMiniredis(t *testing.T) (*miniredis.Miniredis, *redis.Client) {
	t.Parallel()
	m := miniredis.RunT(t)
	c, err := redis.New(redis.Options{Addrs: []string{m.Addr()}})
	require.NoError(t, err)
	t.Cleanup(func() {
		_ = c.Close()
		<-c.Done()
		// The Close of miniredis races with an INFO that it is still answering, as that of a role check.
		require.Eventually(t, func() bool { return m.CurrentConnectionCount() == 0 }, time.Minute, time.Millisecond)
	})
	return m, c
}

func TestAQueueIsOperatedOnMiniredis(t *testing.T) {
	_, c := onMiniredis(t)
	p, err := newProducer(c)
	require.NoError(t, err)
	defer p.Close()
	ctx := t.Context()
	for _, id := range []string{"canceled", "1", "2", "3", "4", "5", "6"} {
		_, err := p.Enqueue(ctx, enqueue.Job{Queue: "acme", ID: id})
		require.NoError(t, err)
	}
	found, err := p.Cancel(ctx, "acme", "canceled")
	require.True(t, found, err)

	worker := newWorker(c, func(context.Context, string, []byte) error { return redis.ErrDoNotRetry })
	running, stop := context.WithCancel(ctx)
	ended := make(chan error, 1)
	go func() { ended <- worker.Run(running) }()
	require.Eventually(t, func() bool { return c.Stats().Consumers.Dead == 6 }, time.Minute, 10*time.Millisecond)
	stop()
	require.NoError(t, <-ended)

	queue := worker.Queue("acme")
	for job, err := range queue.Dead(ctx) {
		require.NoError(t, err)
		n, err := queue.Requeue(ctx, job.ID)
		require.Equal(t, 1, n, err)
	}
	status, err := queue.Status(ctx)
	require.Equal(t, [2]int64{6, 0}, [2]int64{status.Entries, status.Dead}, err)

	require.NoError(t, queue.Delete(ctx))
	for name := range worker.Queues(ctx) {
		t.Errorf("%q is still listed", name)
	}
	_, err = p.Enqueue(ctx, enqueue.Job{Queue: "acme", ID: "1"})
	require.NoError(t, err)
}

func TestJobsAreSeenAndSteeredOnMiniredis(t *testing.T) {
	_, c := onMiniredis(t)
	p, err := newProducer(c)
	require.NoError(t, err)
	defer p.Close()
	ctx := t.Context()
	var mended atomic.Bool
	worker := redis.QueueWorker{Client: c, Set: "hooks", Keep: time.Hour, TTR: 3 * time.Second, Handle: func(ctx context.Context, j *redis.Job) error {
		switch {
		case mended.Load():
			return j.SetResult([]byte("ok"))
		case j.ID == "running":
			<-ctx.Done()
		}
		return redis.RetryAfter(time.Hour, errors.New("503"))
	}}
	queue := worker.Queue("acme")
	ids := func(state redis.JobState) (ids []string) {
		for job, err := range queue.Jobs(ctx, state) {
			require.NoError(t, err)
			ids = append(ids, job.ID)
		}
		return ids
	}
	await := func(want redis.StreamStatus) {
		require.EventuallyWithT(t, func(t *assert.CollectT) {
			status, err := queue.Status(ctx)
			assert.Equal(t, want, status, err)
		}, time.Minute, 20*time.Millisecond)
	}

	limits := redis.Limits{Running: 2, PerSecond: 100}
	require.NoError(t, errors.Join(queue.Pause(ctx), worker.SetLimits(ctx, redis.Limits{Running: 1}), queue.SetLimits(ctx, limits)))
	far := time.Now().Add(2 * time.Hour)
	for _, job := range []enqueue.Job{{ID: "running"}, {ID: "retrying"}, {ID: "dead", Tries: 1}, {ID: "later", Due: far}, {ID: "moved", Due: far.Add(time.Hour)}} {
		job.Queue = "acme"
		_, err := p.Enqueue(ctx, job)
		require.NoError(t, err)
	}
	running, stop := context.WithCancel(ctx)
	ended := make(chan error, 1)
	go func() { ended <- worker.Run(running) }()
	require.Equal(t, []string{"running", "retrying", "dead"}, ids(redis.Waiting))

	require.NoError(t, queue.Resume(ctx))
	await(redis.StreamStatus{Entries: 4, Pending: 2, Running: 1, Retrying: 1, Scheduled: 2, Dead: 1, Limits: limits})
	require.Equal(t, []string{"running", "retrying", "dead", "later", "moved"}, slices.Concat(ids(redis.Running), ids(redis.Retrying), ids(redis.Dead), ids(redis.Scheduled)))

	mended.Store(true)
	found, err := queue.Reschedule(ctx, "moved", time.Now())
	require.True(t, found, err)
	for _, state := range []redis.JobState{redis.Retrying, redis.Scheduled} {
		n, err := queue.RunNow(ctx, state)
		require.Equal(t, 1, n, err)
	}
	await(redis.StreamStatus{Entries: 1, Pending: 1, Running: 1, Dead: 1, Limits: limits})
	n, err := queue.CancelAll(ctx, redis.Running, "")
	require.Equal(t, 1, n, err)
	stop()
	require.NoError(t, <-ended)

	require.Len(t, ids(redis.Done), 3)
	job, _, err := queue.Job(ctx, "retrying")
	require.Equal(t, [2]string{"2", "ok"}, [2]string{fmt.Sprint(job.Tries), string(job.Result)}, err)
}

// A StreamWorker renews, hands back, parks and gives up a job there too.
func TestAStreamWorkerRunsOnMiniredis(t *testing.T) {
	m, c := onMiniredis(t)
	require.NoError(t, c.Do(t.Context(), redis.XAdd("jobs", "*", "payload", "long")))
	worker := redis.StreamWorker{
		Client: c, Options: redis.StreamOptions{Stream: "jobs", Group: "workers", TTR: time.Second},
		Delete: true, StopTimeout: 500 * time.Millisecond,
	}

	for _, outcome := range []error{errors.New("stopped"), redis.Snooze(time.Second), redis.ErrDoNotRetry} {
		ctx, stop := context.WithTimeout(t.Context(), time.Minute)
		defer stop()
		deliveries := 0
		worker.Handle = func(ctx context.Context, j *redis.Job) error {
			deliveries = j.Deliveries
			stop()
			<-ctx.Done()
			return outcome
		}
		require.NoError(t, worker.Run(ctx))
		require.Equal(t, 1, deliveries)
	}

	require.True(t, m.Exists("jobs:dead"))
	n, err := worker.RequeueAll(t.Context())
	require.Equal(t, 1, n, err)
}
