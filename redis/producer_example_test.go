package redis_test

import (
	"context"
	"errors"
	"fmt"
	"log"

	"github.com/fdengine/fullduplex/fdengine"
	"github.com/fdengine/fullduplex/redis"
)

// This example needs a server with a replica. Without one, Push waits for ProducerOptions.Timeout.
func ExampleListProducer() {
	ctx := context.Background()
	c, err := redis.New(redis.Options{Addr: "127.0.0.1:6379"})
	if err != nil {
		log.Fatal(err)
	}
	defer c.Shutdown(ctx)

	p, err := redis.NewListProducer(c, redis.ProducerOptions{Key: "jobs", Replicas: 1})
	if err != nil {
		log.Fatal(err)
	}
	defer p.Shutdown(ctx)

	switch err := p.Push(ctx, "cat.jpg"); {
	case err == nil:
		log.Println("added once, and on a replica")
	case errors.Is(err, redis.ErrUnconfirmed):
		log.Println("added once, but a failover may lose it:", err)
	case errors.Is(err, fdengine.ErrMaybeExecuted):
		log.Println("added once or not at all:", err)
	default:
		log.Println("not added, safe to push again:", err)
	}
}

// One goroutine pushes a million jobs in order, in bounded memory.
func ExampleListProducer_PushAsync() {
	ctx := context.Background()
	c, err := redis.New(redis.Options{Addr: "127.0.0.1:6379"})
	if err != nil {
		log.Fatal(err)
	}
	defer c.Close()
	p, err := redis.NewListProducer(c, redis.ProducerOptions{Key: "jobs", Lanes: 1})
	if err != nil {
		log.Fatal(err)
	}

	var job []byte
	for i := range 1_000_000 {
		job = fmt.Appendf(job[:0], "frame-%d.png", i)
		err := p.PushAsync(ctx, job, func(err error) {
			if err != nil {
				log.Printf("frame %d: %v", i, err)
			}
		})
		if err != nil {
			log.Printf("frame %d: %v", i, err)
		}
	}
	if _, err := p.Shutdown(ctx); err != nil { // waits for the last callback
		log.Println(err)
	}
}

func ExampleStreamProducer() {
	ctx := context.Background()
	c, err := redis.New(redis.Options{Addr: "127.0.0.1:6379"})
	if err != nil {
		log.Fatal(err)
	}
	defer c.Close()

	p, err := redis.NewStreamProducer(c, redis.ProducerOptions{
		Key:  "events",
		Trim: redis.XTrimArgs{MaxLen: 100_000, Approx: true},
	})
	if err != nil {
		log.Fatal(err)
	}
	defer p.Shutdown(ctx)
	id, err := p.Add(ctx, "kind", "signup", "user", 17)
	fmt.Println(id, err)
}

// This queue keeps each job's body in a hash, and its number in a sorted set by priority.
func ExampleScriptProducer() {
	ctx := context.Background()
	c, err := redis.New(redis.Options{Addr: "127.0.0.1:6379"})
	if err != nil {
		log.Fatal(err)
	}
	defer c.Close()

	add := redis.NewScript(`
		local number = redis.call('INCR', KEYS[1])
		redis.call('HSET', KEYS[2], number, ARGV[2])
		redis.call('ZADD', KEYS[3], ARGV[1], number)
		return number`)
	p, err := redis.NewScriptProducer(c, add, redis.ProducerOptions{Key: "{render}:queue"})
	if err != nil {
		log.Fatal(err)
	}
	defer p.Shutdown(ctx)

	reply, err := p.Run(ctx, []string{"{render}:count", "{render}:jobs", "{render}:queue"}, 5, "cat.jpg")
	if err != nil {
		log.Fatal(err)
	}
	fmt.Println(reply.Int64())
}

// A submitter that needs no order leaves Lanes unset.
func ExampleNewListProducer() {
	ctx := context.Background()
	c, err := redis.Open(ctx, redis.Options{Addr: "127.0.0.1:6379"})
	if err != nil {
		log.Fatal(err)
	}
	defer c.Close()

	p, err := redis.NewListProducer(c, redis.ProducerOptions{Key: "frames"})
	if err != nil {
		log.Fatal(err)
	}

	done := func(err error) {
		if err != nil {
			log.Println(fdengine.FateOf(err), err) // "maybe executed" is not safe to repeat
		}
	}
	for i := range 10_000 {
		if err := p.PushAsync(ctx, fmt.Appendf(nil, "frame-%d.png", i), done); err != nil {
			done(err)
		}
	}
	if _, err := p.Shutdown(ctx); err != nil { // waits for every callback
		log.Fatal(err)
	}

	n, err := c.LLen(ctx, "frames")
	if err != nil {
		log.Fatal(err)
	}
	fmt.Println(n, "jobs are queued")
	// Output on an empty server:
	// 10000 jobs are queued
}
