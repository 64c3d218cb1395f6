package redis_test

import (
	"context"
	"log"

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

	jobs, err := redis.NewListProducer(c, redis.ProducerOptions{Key: "jobs"}) // Replicas: 1 waits for a replica
	if err != nil {
		log.Fatal(err)
	}
	if err := jobs.Push(context.Background(), "resize cat.jpg"); err != nil {
		log.Fatalf("%v (fate: %v)", err, fdengine.FateOf(err)) // NotSent, MaybeExecuted or Answered
	}
	log.Println("enqueued once")
}
