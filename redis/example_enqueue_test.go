package redis_test

import (
	"context"
	"errors"
	"log"
	"sync/atomic"

	"github.com/fdengine/fullduplex/fdengine"
	"github.com/fdengine/fullduplex/redis"
)

// A producer resends a job after a lost connection, and the server appends it at most once.
func Example_enqueue() {
	c, err := redis.New(redis.Options{Addr: "127.0.0.1:6379"})
	if err != nil {
		log.Fatal(err)
	}
	defer c.Close()

	jobs, err := redis.NewListProducer(c, redis.ProducerOptions{Key: "jobs"})
	if err != nil {
		log.Fatal(err)
	}
	if err := jobs.Push(context.Background(), "resize cat.jpg"); err != nil {
		log.Fatalf("%v (fate: %v)", err, fdengine.FateOf(err)) // NotSent, MaybeExecuted or Answered
	}
}

// With Replicas, a call succeeds only when that many replicas hold the job.
func Example_enqueueConfirmed() {
	ctx := context.Background()
	c, err := redis.New(redis.Options{Addrs: []string{"127.0.0.1:26379"}, MasterName: "main"})
	if err != nil {
		log.Fatal(err)
	}
	defer c.Close()

	events, err := redis.NewStreamProducer(c, redis.ProducerOptions{Key: "events", Replicas: 1})
	if err != nil {
		log.Fatal(err)
	}
	switch id, err := events.Add(ctx, "payload", "cat.jpg"); {
	case err == nil:
		log.Println("added and replicated:", id)
	case errors.Is(err, redis.ErrUnconfirmed):
		log.Println("added, but a failover may lose it:", err)
	case fdengine.FateOf(err) == fdengine.MaybeExecuted:
		log.Println("added once or not at all:", err)
	default:
		log.Println("not added:", err)
	}
}

// One goroutine enqueues many jobs, in order, without waiting for each reply.
func Example_enqueueAsync() {
	ctx := context.Background()
	c, err := redis.New(redis.Options{Addr: "127.0.0.1:6379"})
	if err != nil {
		log.Fatal(err)
	}
	defer c.Close()

	jobs, err := redis.NewListProducer(c, redis.ProducerOptions{Key: "jobs", Lanes: 1})
	if err != nil {
		log.Fatal(err)
	}
	var failed atomic.Int64
	done := func(err error) {
		if err != nil {
			failed.Add(1)
		}
	}
	for n := range 1_000_000 {
		if err := jobs.PushAsync(ctx, n, done); err != nil { // blocks while QueueBytes is full
			done(err)
		}
	}
	_, err = jobs.Shutdown(ctx) // waits for all jobs and callbacks
	log.Println(failed.Load(), "jobs failed;", err)
}
