// Package fromasynq_test has the code of the manual's page "Moving from asynq", and runs it beside asynq.
package fromasynq_test

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"testing"
	"time"

	"github.com/hibiken/asynq"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"go.uber.org/goleak"

	"github.com/fdengine/fullduplex/enqueue"
	"github.com/fdengine/fullduplex/internal/testrig/testserver"
	"github.com/fdengine/fullduplex/redis"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

type handler = func(context.Context, *redis.Job) error

func byTask(handlers map[string]handler) handler {
	return func(ctx context.Context, job *redis.Job) error {
		if handle := handlers[job.Task()]; handle != nil {
			return handle(ctx, job)
		}
		return fmt.Errorf("no handler for %q", job.Task()) // it is retried, so a later deploy can add one
	}
}

func runPriorities(ctx context.Context, c *redis.Client, handle handler) error {
	ctx, stop := context.WithCancel(ctx)
	defer stop()
	slots := map[string]int{"critical": 18, "default": 9, "low": 3}
	ended := make(chan error)
	for set, n := range slots {
		worker := redis.QueueWorker{Client: c, Set: set, Parallel: n, Timeout: 30 * time.Minute, Handle: handle}
		go func() { ended <- worker.Run(ctx) }()
	}

	var errs []error
	for range slots {
		errs = append(errs, <-ended)
		stop()
	}
	return errors.Join(errs...)
}

func move(ctx context.Context, old *asynq.Inspector, queue string, p *enqueue.Producer) error {
	lists := []func(string, ...asynq.ListOption) ([]*asynq.TaskInfo, error){old.ListPendingTasks, old.ListScheduledTasks, old.ListRetryTasks}
	for len(lists) > 0 {
		tasks, err := lists[0](queue, asynq.PageSize(1000))
		if err != nil {
			return err
		}
		if len(tasks) == 0 {
			lists = lists[1:]
		}

		for _, t := range tasks {
			job := enqueue.Job{
				ID: t.ID, Task: t.Type, Payload: t.Payload, Headers: t.Headers,
				Due: t.NextProcessAt, Tries: max(t.MaxRetry-t.Retried, 0) + 1, Timeout: t.Timeout,
			}
			if _, err := p.Enqueue(ctx, job); err != nil && !errors.Is(err, enqueue.ErrExists) && !errors.Is(err, enqueue.ErrDead) {
				return err
			}
			if err := old.DeleteTask(queue, t.ID); err != nil {
				return err
			}
		}
	}
	return nil
}

func connect(t *testing.T, s *testserver.Redis) *redis.Client {
	c, err := redis.New(redis.Options{Addr: s.Addr()})
	require.NoError(t, err)
	t.Cleanup(func() { _ = c.Close(); <-c.Done() })
	return c
}

func producer(t *testing.T, c *redis.Client, set string) *enqueue.Producer {
	p, err := enqueue.NewStream(c, enqueue.StreamOptions{Set: set, Remember: 24 * time.Hour})
	require.NoError(t, err)
	t.Cleanup(func() { _ = p.Close(); <-p.Done() })
	return p
}

// failOnce leaves the task of the type "flaky" waiting for a retry.
func failOnce(t *testing.T, at asynq.RedisClientOpt, old *asynq.Inspector) {
	server := asynq.NewServer(at, asynq.Config{
		LogLevel: asynq.FatalLevel, RetryDelayFunc: func(int, error, *asynq.Task) time.Duration { return 2 * time.Hour },
	})
	require.NoError(t, server.Start(asynq.HandlerFunc(func(context.Context, *asynq.Task) error { return errors.New("503") })))
	defer server.Shutdown()
	require.EventuallyWithT(t, func(t *assert.CollectT) {
		retries, err := old.ListRetryTasks("default")
		assert.Len(t, retries, 1, err)
	}, time.Minute, 20*time.Millisecond)
}

func TestTasksMoveOnceWithTheirTimes(t *testing.T) {
	s, ctx := testserver.StartRedis(t, testserver.RedisOptions{}), t.Context()
	at := asynq.RedisClientOpt{Addr: s.Addr()}
	client, old := asynq.NewClient(at), asynq.NewInspector(at)
	defer client.Close()
	defer old.Close()
	add := func(task *asynq.Task, options ...asynq.Option) {
		_, err := client.Enqueue(task, options...)
		require.NoError(t, err)
	}
	add(asynq.NewTask("flaky", nil), asynq.TaskID("retry"), asynq.MaxRetry(5))
	failOnce(t, at, old)
	due := time.Now().Add(time.Hour).Truncate(time.Second)
	add(asynq.NewTaskWithHeaders("mail", []byte("hello"), map[string]string{"trace": "7"}), asynq.TaskID("later"), asynq.ProcessAt(due), asynq.Timeout(time.Minute))
	for i := range 1100 {
		add(asynq.NewTask("mail", nil), asynq.TaskID(fmt.Sprint(i)))
	}

	c := connect(t, s)
	p, queue := producer(t, c, "default"), redis.QueueWorker{Client: c, Set: "default"}.Queue("")
	_, err := p.Enqueue(ctx, enqueue.Job{ID: "7"}) // an earlier move has stopped here, and the job has ended
	require.NoError(t, err)
	_, err = queue.Cancel(ctx, "7")
	require.NoError(t, err)
	require.NoError(t, move(ctx, old, "default", p))

	left, err := old.GetQueueInfo("default")
	require.NoError(t, err)
	require.Zero(t, left.Size)
	status, err := queue.Status(ctx)
	require.Equal(t, [2]int64{1099, 2}, [2]int64{status.Waiting(), status.Scheduled}, err)
	later, _, err := queue.Job(ctx, "later")
	require.NoError(t, err)
	require.Equal(t, []string{"mail", "hello", "7", "60000"}, []string{later.Task(), string(later.Payload()), later.Headers()["trace"], later.Fields["fd.timeout"]})
	require.True(t, due.Equal(later.Time))
	retry, _, err := queue.Job(ctx, "retry")
	require.Equal(t, "5", retry.Fields["fd.tries"], err)
}

func TestALowPriorityThatHangsHoldsUpNoOther(t *testing.T) {
	c := connect(t, testserver.StartRedis(t, testserver.RedisOptions{}))
	ctx, stop := context.WithTimeout(t.Context(), time.Minute)
	defer stop()
	low, critical := producer(t, c, "low"), producer(t, c, "critical")
	for range 100 {
		_, err := low.Enqueue(ctx, enqueue.Job{Task: "hang"})
		require.NoError(t, err)
	}

	hung, ran := make(chan struct{}, 100), false
	var running sync.WaitGroup
	running.Go(func() {
		assert.NoError(t, runPriorities(ctx, c, byTask(map[string]handler{
			"hang": func(context.Context, *redis.Job) error { hung <- struct{}{}; <-ctx.Done(); return nil },
			"mail": func(context.Context, *redis.Job) error { ran = true; stop(); return nil },
		})))
	})
	for range 3 {
		<-hung
	}
	_, err := critical.Enqueue(t.Context(), enqueue.Job{Task: "mail"})
	require.NoError(t, err)
	running.Wait()
	require.True(t, ran)
	require.ErrorContains(t, byTask(nil)(ctx, &redis.Job{}), "no handler")
}
