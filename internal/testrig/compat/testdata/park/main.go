// Park parks the four jobs of the stream "jobs" on the server at its argument: those of the kind "snooze"
// without spending a try, and the others after one. It is built against a release.
package main

import (
	"context"
	"log"
	"os"
	"time"

	"github.com/fdengine/fullduplex/redis"
)

func main() {
	c, err := redis.New(redis.Options{Addr: os.Args[1]})
	if err != nil {
		log.Fatal(err)
	}
	defer c.Close()

	ctx, stop := context.WithTimeout(context.Background(), time.Minute)
	defer stop()
	worker := redis.StreamWorker{
		Client: c, Options: redis.StreamOptions{Stream: "jobs", Group: "workers"}, Delete: true, MaxPause: time.Hour,
		Handle: func(_ context.Context, job *redis.Job) error {
			if job.ID == "4-0" {
				stop()
			}
			if job.Fields["kind"] == "snooze" {
				return redis.Snooze(time.Hour)
			}
			return redis.RetryAfter(time.Hour, nil)
		},
	}
	if err := worker.Run(ctx); err != nil {
		log.Fatal(err)
	}
}
