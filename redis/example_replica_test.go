package redis_test

import (
	"context"
	"fmt"
	"log"

	"github.com/fdengine/fullduplex/redis"
)

func ExampleWithPrimary() {
	ctx := context.Background()
	c, err := redis.NewCluster(redis.Options{Addr: "127.0.0.1:7000", ReplicaReads: true})
	if err != nil {
		log.Fatal(err)
	}
	defer c.Close()
	fmt.Println(c.Get(ctx, "name"))                       // from a random synchronized replica
	fmt.Println(c.Get(redis.WithPrimary(ctx), "balance")) // from the primary
}

func ExampleClient_Fire() {
	c, err := redis.New(redis.Options{Addr: "127.0.0.1:6379"})
	if err != nil {
		log.Fatal(err)
	}
	c.Fire(redis.Incr("page:views"))
	if _, err := c.Shutdown(context.Background()); err != nil {
		log.Fatal(err)
	}
	fmt.Println("dropped:", c.Stats().Fire.Dropped)
}
