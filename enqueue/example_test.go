package enqueue_test

import (
	"context"
	"errors"
	"fmt"
	"log"
	"time"

	"github.com/fdengine/fullduplex/enqueue"
	"github.com/fdengine/fullduplex/fdengine"
	"github.com/fdengine/fullduplex/redis"
)

// The shortest program that adds a job. Enqueue returns once the server has stored it.
func Example() {
	ctx := context.Background()
	c, _ := redis.New(redis.Options{Addr: "127.0.0.1:6379"})             // fails only for invalid options
	p, _ := enqueue.NewSidekiq(c, enqueue.SidekiqOptions{Queue: "mail"}) // fails only for invalid options
	id, err := p.Enqueue(ctx, enqueue.Job{Task: "Deliver", Args: []any{42, "welcome"}})
	log.Println(id, err)
	// Output on an empty server:
	// {id} <nil>
}

func ExampleNewSidekiq() {
	ctx := context.Background()
	c, err := redis.New(redis.Options{Addr: "127.0.0.1:6379"})
	if err != nil {
		log.Fatal(err)
	}
	defer c.Shutdown(ctx)

	p, err := enqueue.NewSidekiq(c, enqueue.SidekiqOptions{Queue: "mail"})
	if err != nil {
		log.Fatal(err)
	}
	defer p.Shutdown(ctx)
	id, err := p.Enqueue(ctx, enqueue.Job{Task: "Deliver", Args: []any{42, "welcome"}})
	fmt.Println(id, err)
	fmt.Println(c.LLen(ctx, "queue:mail")) // the list that Sidekiq reads
	// Output on an empty server:
	// {id} <nil>
	// 1 <nil>
}

func ExampleNewSidekiq_activeJob() {
	ctx := context.Background()
	c, err := redis.New(redis.Options{Addr: "127.0.0.1:6379"})
	if err != nil {
		log.Fatal(err)
	}
	defer c.Shutdown(ctx)

	p, err := enqueue.NewSidekiq(c, enqueue.SidekiqOptions{Queue: "mail", ActiveJob: true})
	if err != nil {
		log.Fatal(err)
	}
	defer p.Shutdown(ctx)
	user := map[string]any{"_aj_globalid": "gid://shop/User/42"}
	id, err := p.Enqueue(ctx, enqueue.Job{Task: "DeliverJob", Args: []any{user}, Kwargs: map[string]any{"template": "welcome"}})
	fmt.Println(id, err)
}

func ExampleNewCelery() {
	ctx := context.Background()
	c, err := redis.New(redis.Options{Addr: "127.0.0.1:6379"})
	if err != nil {
		log.Fatal(err)
	}
	defer c.Shutdown(ctx)

	p, err := enqueue.NewCelery(c, enqueue.CeleryOptions{Queue: "mail"})
	if err != nil {
		log.Fatal(err)
	}
	defer p.Shutdown(ctx)
	id, err := p.Enqueue(ctx, enqueue.Job{Task: "tasks.deliver", Args: []any{42}, Kwargs: map[string]any{"template": "welcome"}})
	fmt.Println(id, err)
	fmt.Println(c.LLen(ctx, "mail")) // the list that Celery reads
	// Output on an empty server:
	// {id} <nil>
	// 1 <nil>
}

func ExampleNewAsynq() {
	ctx := context.Background()
	c, err := redis.New(redis.Options{Addr: "127.0.0.1:6379"})
	if err != nil {
		log.Fatal(err)
	}
	defer c.Shutdown(ctx)

	p, err := enqueue.NewAsynq(c, enqueue.AsynqOptions{Queue: "mail"})
	if err != nil {
		log.Fatal(err)
	}
	defer p.Shutdown(ctx)
	id, err := p.Enqueue(ctx, enqueue.Job{Task: "deliver", Payload: []byte(`{"user":42}`), Timeout: time.Minute})
	fmt.Println(id, err)
}

func ExampleNewBullMQ() {
	ctx := context.Background()
	c, err := redis.New(redis.Options{Addr: "127.0.0.1:6379"})
	if err != nil {
		log.Fatal(err)
	}
	defer c.Shutdown(ctx)

	p, err := enqueue.NewBullMQ(c, enqueue.BullMQOptions{Queue: "mail", RemoveOnComplete: true})
	if err != nil {
		log.Fatal(err)
	}
	defer p.Shutdown(ctx)
	id, err := p.Enqueue(ctx, enqueue.Job{Task: "deliver", Payload: []byte(`{"user":42}`), Tries: 3})
	fmt.Println(id, err)
}

func ExampleNewRQ() {
	ctx := context.Background()
	c, err := redis.New(redis.Options{Addr: "127.0.0.1:6379"})
	if err != nil {
		log.Fatal(err)
	}
	defer c.Shutdown(ctx)

	p, err := enqueue.NewRQ(c, enqueue.RQOptions{Queue: "mail"})
	if err != nil {
		log.Fatal(err)
	}
	defer p.Shutdown(ctx)
	id, err := p.Enqueue(ctx, enqueue.Job{Task: "tasks.deliver", Args: []any{42, "welcome"}, Due: time.Now().Add(5 * time.Second)})
	fmt.Println(id, err)
}

// One goroutine adds a million jobs in order, in bounded memory.
func ExampleProducer_EnqueueAsync() {
	ctx := context.Background()
	c, err := redis.New(redis.Options{Addr: "127.0.0.1:6379"})
	if err != nil {
		log.Fatal(err)
	}
	defer c.Shutdown(ctx)

	p, err := enqueue.NewSidekiq(c, enqueue.SidekiqOptions{Queue: "mail", Producer: redis.ProducerOptions{Lanes: 1}})
	if err != nil {
		log.Fatal(err)
	}
	report := func(id string, err error) {
		switch {
		case err == nil:
		case errors.Is(err, redis.ErrUnconfirmed):
			log.Printf("job %s is stored, but a failover may lose it: %v", id, err)
		case errors.Is(err, enqueue.ErrExists):
			log.Printf("job %s was there already", id)
		case errors.Is(err, fdengine.ErrMaybeExecuted):
			log.Printf("job %s was added once or not at all: %v", id, err)
		default:
			log.Printf("not added, safe to enqueue again: %v", err)
		}
	}
	for user := range 1_000_000 {
		if err := p.EnqueueAsync(ctx, enqueue.Job{Task: "Deliver", Args: []any{user, "welcome"}}, report); err != nil {
			report("", err)
		}
	}
	if _, err := p.Shutdown(ctx); err != nil { // waits for the last callback
		log.Println(err)
	}
}
