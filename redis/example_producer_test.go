package redis_test

import (
	"context"
	"log"

	"github.com/fdengine/fullduplex/fdengine"
	"github.com/fdengine/fullduplex/redis"
)

// A producer distinguishes a job that was not added from one whose reply was lost.
func Example_streamProducer() {
	ctx := context.Background()
	c, err := redis.New(redis.Options{Addr: "127.0.0.1:6379"})
	if err != nil {
		log.Fatal(err)
	}
	defer c.Close()

	id, err := c.XAdd(ctx, redis.XAddArgs{Stream: "jobs", Values: []string{"payload", "cat.jpg"}})
	switch {
	case err == nil:
		log.Println("added:", id)
	case fdengine.FateOf(err) == fdengine.MaybeExecuted:
		log.Println("outcome unknown; a retry may add a duplicate:", err)
	default:
		log.Println("not added:", err)
	}
}
