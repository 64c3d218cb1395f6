package main

import (
	"context"
	"errors"
	"testing"
	"time"

	"github.com/alicebob/miniredis/v2"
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
