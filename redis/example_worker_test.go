package redis_test

import (
	"context"
	"errors"
	"expvar"
	"fmt"
	"log"
	"log/slog"
	"os"
	"os/signal"
	"syscall"
	"time"

	"github.com/fdengine/fullduplex/pool"
	"github.com/fdengine/fullduplex/redis"
)

// This worker is stopped during its first job, which it still completes.
func ExampleStreamWorker() {
	options := redis.Options{Addr: "127.0.0.1:6379"}
	options.Engine.Logger = pool.NewLogger(slog.Default())
	c, err := redis.New(options)
	if err != nil {
		log.Fatal(err)
	}
	defer c.Close()
	ctx, stop := context.WithCancel(context.Background())
	defer stop()
	if _, err := c.XAdd(ctx, redis.XAddArgs{Stream: "jobs", Values: []string{"payload", "cat.jpg"}}); err != nil {
		log.Fatal(err)
	}

	err = redis.StreamWorker{
		Client:  c,
		Options: redis.StreamOptions{Stream: "jobs", Group: "workers"},
		Handle: func(_ context.Context, job *redis.Job) error {
			fmt.Println("resizing", job.Fields["payload"])
			stop()
			return nil
		},
		Delete:  true,
		Timeout: time.Minute,
	}.Run(ctx)
	if err != nil {
		log.Fatal(err)
	}
	fmt.Println(c.XLen(context.Background(), "jobs"))
	// Output on an empty server:
	// resizing cat.jpg
	// 0 <nil>
}

// A service runs its worker until SIGTERM.
func ExampleStreamWorker_service() {
	options := redis.Options{Addr: "127.0.0.1:6379"}
	options.Engine.Logger = pool.NewLogger(slog.Default()) // without it, only errors appear
	c, err := redis.New(options)
	if err != nil {
		log.Fatal(err)
	}
	defer c.Close()
	ctx, stop := signal.NotifyContext(context.Background(), syscall.SIGTERM, os.Interrupt)
	defer stop()

	worker := redis.StreamWorker{
		Client:  c,
		Options: redis.StreamOptions{Stream: "jobs", Group: "workers"},
		Handle: func(ctx context.Context, job *redis.Job) error {
			if job.Fields["payload"] == "" {
				return fmt.Errorf("no payload: %w", redis.ErrDoNotRetry)
			}
			fmt.Println("working on", job.Fields["payload"])
			return nil
		},
		Parallel:    8,
		Delete:      true,
		Timeout:     5 * time.Minute,
		StopTimeout: 20 * time.Second,
	}
	if err := worker.Run(ctx); err != nil {
		log.Fatal(err)
	}
}

// A wrapper around Handle counts the outcomes of runs.
func ExampleStreamWorker_outcomes() {
	worker := redis.StreamWorker{Handle: func(context.Context, *redis.Job) error { return nil }}

	outcomes, handle := expvar.NewMap("jobs"), worker.Handle
	worker.Handle = func(ctx context.Context, job *redis.Job) error {
		outcome := "panicked"
		defer func() { outcomes.Add(outcome, 1) }()
		err := handle(ctx, job)
		switch {
		case err == nil:
			outcome = "done"
		case errors.Is(context.Cause(ctx), redis.ErrStopped):
			outcome = "stopped"
		default:
			outcome = "failed"
		}
		return err
	}

	// A test can call Handle with a Job of its own.
	fmt.Println(worker.Handle(context.Background(), &redis.Job{Deliveries: 1}), outcomes)
	// Output: <nil> {"done": 1}
}

// A web process needs neither Run nor Handle to count and cancel jobs.
func ExampleStreamWorker_Cancel() {
	c, err := redis.New(redis.Options{Addr: "127.0.0.1:6379"})
	if err != nil {
		log.Fatal(err)
	}
	defer c.Close()
	ctx := context.Background()
	id, err := c.XAdd(ctx, redis.XAddArgs{Stream: "jobs", Values: []string{"payload", "hello"}})
	if err != nil {
		log.Fatal(err)
	}

	queue := redis.StreamWorker{Client: c, Options: redis.StreamOptions{Stream: "jobs", Group: "workers"}, Delete: true}
	status, err := queue.Status(ctx)
	if err != nil {
		log.Fatal(err)
	}
	fmt.Println("backlog:", status.Entries-status.Scheduled)

	found, err := queue.Cancel(ctx, id)
	if err != nil {
		log.Fatal(err)
	}
	fmt.Println("canceled:", found)
	// Output on an empty server:
	// backlog: 1
	// canceled: true
}

// Once the cause is fixed, the dead jobs can run again.
func ExampleStreamWorker_RequeueAll() {
	c, err := redis.New(redis.Options{Addr: "127.0.0.1:6379"})
	if err != nil {
		log.Fatal(err)
	}
	defer c.Close()
	ctx := context.Background()
	queue := redis.StreamWorker{Client: c, Options: redis.StreamOptions{Stream: "jobs", Group: "workers"}}
	letter := []string{"dead.group", "workers", "dead.error", "not an image", "payload", "notes.txt"} // as a worker leaves it
	if _, err := c.XAdd(ctx, redis.XAddArgs{Stream: "jobs:dead", ID: "1-0", Values: letter}); err != nil {
		log.Fatal(err)
	}

	for job, err := range queue.Dead(ctx) {
		if err != nil {
			log.Fatal(err)
		}
		fmt.Println(job.ID, job.Error, job.Fields)
	}
	requeued, err := queue.RequeueAll(ctx)
	fmt.Println(requeued, err)
	// Output on an empty server:
	// 1-0 not an image map[payload:notes.txt]
	// 1 <nil>
}
