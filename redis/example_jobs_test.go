package redis_test

import (
	"context"
	"errors"
	"fmt"
	"log"
	"os"
	"os/signal"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/fdengine"
	"github.com/fdengine/fullduplex/internal/testrig/testserver"
	"github.com/fdengine/fullduplex/pool"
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
	fmt.Println(c.LRange(context.Background(), "jobs", 0, -1))
	// Output on an empty server:
	// enqueued once
	// [resize cat.jpg] <nil>
}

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

func Example_listWorker() {
	ctx := context.Background()
	c, err := redis.New(redis.Options{Addr: "127.0.0.1:6379"})
	if err != nil {
		log.Fatal(err)
	}
	defer c.Close()
	runJobs(ctx, c)
}

func runJobs(ctx context.Context, c *redis.Client) {
	for {
		job, err := c.BLPop(ctx, redis.Forever, "jobs")
		switch {
		case err == nil:
			fmt.Println("running", job.Value)
		case ctx.Err() != nil, errors.Is(err, fdengine.ErrClosed):
			return
		default:
			log.Println("waiting for Redis:", err)
			time.Sleep(time.Second)
		}
	}
}

func handleJobs(ctx context.Context, c *redis.Client) error {
	jobs, err := redis.NewStreamConsumer(c, redis.StreamOptions{Stream: "jobs", Group: "workers", Name: "worker-1"})
	if err != nil {
		return err
	}
	defer jobs.Close() // releases prefetched jobs
	for {
		job, err := jobs.Reserve(ctx)
		outage := errors.Is(err, fdengine.ErrUnavailable) && !pool.IsPermanent(err) // a wrong password is permanent
		if outage && ctx.Err() == nil {
			log.Println("waiting for Redis:", err)
			time.Sleep(time.Second)
			continue
		}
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

func TestStreamConsumerExampleDrainsStream(t *testing.T) {
	t.Parallel()
	s := testserver.StartRedis(t, testserver.RedisOptions{})
	c, err := redis.New(redis.Options{Addr: s.Addr()})
	require.NoError(t, err)
	defer func() { _ = c.Close(); <-c.Done() }()
	for range 12 {
		require.NoError(t, c.Do(context.Background(), redis.XAdd("jobs", "*", "payload", "cat.jpg")))
	}
	ctx, cancel := context.WithCancel(context.Background())
	ended := make(chan error)
	go func() { ended <- handleJobs(ctx, c) }()
	require.Eventually(t, func() bool { return s.Text("XLEN", "jobs") == "0" }, time.Minute, time.Millisecond)
	cancel()
	require.ErrorIs(t, <-ended, context.Canceled)
}
