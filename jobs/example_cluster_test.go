package jobs_test

import (
	"context"
	"log"
	"os"
	"os/signal"

	"github.com/fdengine/fullduplex/jobs"
)

func produce(ctx context.Context, o jobs.Options) error {
	c, err := jobs.New(o) // in a service, share one client
	if err != nil {
		return err
	}
	defer c.Close()
	_, err = c.Submit(ctx, jobs.Job{ID: "invoice-17", Queue: "mail", Payload: []byte("hello")})
	return err
}

func consume(ctx context.Context, o jobs.Options) error {
	w := jobs.Worker{Options: o, Queue: "mail", Parallel: 4}
	w.Handle = func(ctx context.Context, j *jobs.Record) ([]byte, error) {
		log.Printf("%s: %s", j.ID, j.Payload)
		return []byte("sent"), nil // an error retries the job
	}
	return w.Run(ctx) // until ctx is canceled
}

// A producer and a worker for the cluster that "jobd --nodes 3 DIR" starts.
func Example_cluster() {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt)
	defer stop()
	o, err := jobs.ParseURL("jobd://127.0.0.1:9991,127.0.0.1:9992,127.0.0.1:9993")
	if err != nil {
		log.Fatal(err)
	}
	if err := produce(ctx, o); err != nil {
		log.Fatal(err)
	}
	if err := consume(ctx, o); err != nil {
		log.Fatal(err)
	}
}
