package redis_test

import (
	"context"
	"log"

	"github.com/fdengine/fullduplex/fdengine"
	"github.com/fdengine/fullduplex/redis"
)

func Example_quickStart() {
	c, err := redis.New(redis.Options{Addr: "127.0.0.1:6379"})
	if err != nil {
		log.Fatal(err)
	}
	defer c.Close()

	n, err := c.Incr(context.Background(), "visits")
	if err != nil {
		log.Fatalf("%v (fate: %v)", err, fdengine.FateOf(err)) // NotSent, MaybeExecuted or Answered
	}
	log.Println("visit", n)
}
