package redis_test

import (
	"context"
	"fmt"
	"log"
	"os"
	"os/signal"

	"github.com/fdengine/fullduplex/redis"
)

func handleJobs(ctx context.Context, c *redis.Client) error {
	jobs, err := redis.NewStreamConsumer(c, redis.StreamOptions{Stream: "jobs", Group: "workers", Name: "worker-1"})
	if err != nil {
		return err
	}
	defer jobs.Close() // releases prefetched jobs
	for {
		job, err := jobs.Reserve(ctx)
		if err != nil {
			return err
		}
		fmt.Println("working on", job.Fields["payload"])
		if err := job.Delete(context.Background()); err != nil { // even if ctx is canceled
			log.Println("done, but it may be redelivered:", job.ID, err)
		}
	}
}

func ExampleStreamConsumer() {
	c, err := redis.New(redis.Options{Addr: "127.0.0.1:6379"})
	if err != nil {
		log.Fatal(err)
	}
	defer c.Close()
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt)
	defer stop()
	fmt.Println(handleJobs(ctx, c))
}
