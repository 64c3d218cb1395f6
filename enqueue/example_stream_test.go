package enqueue_test

import (
	"context"
	"errors"
	"fmt"
	"log"
	"time"

	"github.com/fdengine/fullduplex/enqueue"
	"github.com/fdengine/fullduplex/redis"
)

// A producer and a worker share a set of queues. This worker is stopped during its first job, which it still completes.
func ExampleNewStream() {
	ctx, stop := context.WithCancel(context.Background())
	defer stop()
	c, err := redis.New(redis.Options{Addr: "127.0.0.1:6379"})
	if err != nil {
		log.Fatal(err)
	}
	defer c.Close()

	p, err := enqueue.NewStream(c, enqueue.StreamOptions{Set: "hooks"})
	if err != nil {
		log.Fatal(err)
	}
	defer p.Shutdown(ctx)
	if _, err := p.Enqueue(ctx, enqueue.Job{Queue: "acme", Payload: []byte("hello")}); err != nil {
		log.Fatal(err)
	}

	worker := redis.QueueWorker{Client: c, Set: "hooks", Handle: func(ctx context.Context, job *redis.Job) error {
		fmt.Printf("%s: %s\n", job.Queue, job.Payload())
		stop()
		return nil
	}}
	if err := worker.Run(ctx); err != nil {
		log.Fatal(err)
	}
	// Output on an empty server:
	// acme: hello
}

// A web process needs neither Run nor Handle to schedule, count and cancel jobs.
func ExampleProducer_Cancel() {
	ctx := context.Background()
	c, err := redis.New(redis.Options{Addr: "127.0.0.1:6379"})
	if err != nil {
		log.Fatal(err)
	}
	defer c.Close()
	p, err := enqueue.NewStream(c, enqueue.StreamOptions{Set: "hooks", Remember: 24 * time.Hour})
	if err != nil {
		log.Fatal(err)
	}
	defer p.Shutdown(ctx)
	worker := redis.QueueWorker{Client: c, Set: "hooks"}

	id, err := p.Enqueue(ctx, enqueue.Job{Queue: "acme", Task: "remind", Due: time.Now().Add(time.Hour)})
	if err != nil {
		log.Fatal(err)
	}
	found, err := p.Cancel(ctx, "acme", id)
	fmt.Println("canceled:", found, err)

	hourly := enqueue.Job{Task: "report", ID: "report:" + time.Now().UTC().Format("2006-01-02T15")}
	if _, err := p.Enqueue(ctx, hourly); err != nil && !errors.Is(err, enqueue.ErrExists) {
		log.Println(err) // the next minute's call makes up for it
	}

	for status, err := range worker.Statuses(ctx) {
		if err != nil {
			log.Fatal(err)
		}
		fmt.Println(status.Queue, status.Entries-status.Scheduled, status.Dead)
	}
	// Output on an empty server:
	// canceled: true <nil>
	// acme 0 0
	// default 1 0
}

// Any process can pause and limit a tenant, and look at its jobs.
func ExampleNewStream_operating() {
	ctx := context.Background()
	c, err := redis.New(redis.Options{Addr: "127.0.0.1:6379"})
	if err != nil {
		log.Fatal(err)
	}
	defer c.Close()
	p, err := enqueue.NewStream(c, enqueue.StreamOptions{Set: "hooks"})
	if err != nil {
		log.Fatal(err)
	}
	defer p.Shutdown(ctx)
	id, err := p.Enqueue(ctx, enqueue.Job{Queue: "acme", Task: "newsletter"})
	if err != nil {
		log.Fatal(err)
	}
	worker := redis.QueueWorker{Client: c, Set: "hooks"}

	queue := worker.Queue("acme")
	job, found, err := queue.Job(ctx, id)
	if err != nil {
		log.Fatal(err)
	}
	fmt.Printf("%v %s %d %q\n", found, job.State, job.Tries, job.Error)

	for job, err := range queue.Jobs(ctx, redis.Running) {
		if err != nil {
			log.Fatal(err)
		}
		fmt.Println(job.ID, job.Task(), job.Worker)
	}

	if err := errors.Join(queue.Pause(ctx), queue.SetLimits(ctx, redis.Limits{Running: 3, PerSecond: 5})); err != nil {
		log.Fatal(err)
	}
	fmt.Println(queue.CancelAll(ctx, redis.Waiting, "newsletter"))
	// Output on an empty server:
	// true waiting 0 ""
	// 1 <nil>
}
