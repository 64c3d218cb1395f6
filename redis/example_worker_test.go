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

// This worker retries for days, and runs a job at the time in its field "at".
func ExampleSnooze() {
	c, err := redis.New(redis.Options{Addr: "127.0.0.1:6379"})
	if err != nil {
		log.Fatal(err)
	}
	defer c.Close()
	ctx, stop := context.WithCancel(context.Background())
	defer stop()
	soon := time.Now().Add(time.Second).Format(time.RFC3339)
	if _, err := c.XAdd(ctx, redis.XAddArgs{Stream: "jobs", Values: []string{"payload", "hello", "at", soon}}); err != nil {
		log.Fatal(err)
	}
	worker := redis.StreamWorker{
		Client:  c,
		Options: redis.StreamOptions{Stream: "jobs", Group: "workers"},
		Handle: func(_ context.Context, job *redis.Job) error {
			fmt.Println("sending", job.Fields["payload"], "on try", job.Deliveries)
			stop()
			return nil
		},
		Delete: true,
	}

	worker.Tries, worker.MaxPause = 40, 6*time.Hour // retries for three to six days
	work := worker.Handle
	worker.Handle = func(ctx context.Context, job *redis.Job) error {
		if text := job.Fields["at"]; text != "" {
			at, err := time.Parse(time.RFC3339, text)
			if err != nil {
				return errors.Join(err, redis.ErrDoNotRetry)
			}
			if wait := time.Until(at); wait > 0 {
				return redis.Snooze(wait) // repeated if that exceeds MaxPause
			}
		}
		return work(ctx, job)
	}
	if err := worker.Run(ctx); err != nil {
		log.Fatal(err)
	}
	// Output on an empty server:
	// sending hello on try 1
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

// A name that the caller chooses makes a job unique, or a tick of a schedule run once.
func ExampleScriptProducer_namedJobs() {
	c, err := redis.New(redis.Options{Addr: "127.0.0.1:6379"})
	if err != nil {
		log.Fatal(err)
	}
	defer c.Close()
	ctx := context.Background()
	queue := redis.StreamWorker{Client: c, Options: redis.StreamOptions{Stream: "jobs", Group: "workers"}, Delete: true}

	addNamed := redis.NewScript(`
		local id = redis.call('GET', KEYS[2])
		if id and (ARGV[1] == 'once' or #redis.call('XRANGE', KEYS[1], id, id) > 0) then return id end
		id = redis.call('XADD', KEYS[1], '*', 'payload', ARGV[2])
		redis.call('SET', KEYS[2], id, 'EX', 86400)
		return id`)
	p, err := redis.NewScriptProducer(c, addNamed, redis.ProducerOptions{Key: "jobs"})
	if err != nil {
		log.Fatal(err)
	}
	defer p.Shutdown(ctx)
	add := func(name, scope, payload string) {
		if _, err := p.Run(ctx, []string{"jobs", "{jobs}:name:" + name}, scope, payload); err != nil {
			log.Println(err) // safe to repeat
		}
	}

	// Unique: the name is taken until its job is done, dead or canceled.
	add("reindex:42", "unfinished", "reindex")

	// Periodic: run this every minute in every replica. The first call of each hour adds the job.
	add("report:"+time.Now().UTC().Format("2006-01-02T15"), "once", "report")

	// Cancel by name.
	id, err := c.Get(ctx, "{jobs}:name:reindex:42")
	if err == nil {
		fmt.Println(queue.Cancel(ctx, id))
	}
	fmt.Println(c.XLen(ctx, "jobs"))
	// Output on an empty server:
	// true <nil>
	// 1 <nil>
}
