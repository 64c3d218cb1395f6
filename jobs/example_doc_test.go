package jobs_test

import (
	"context"

	"github.com/fdengine/fullduplex/jobs"
)

// This function checks that the snippets in the package comment compile.
var _ = func(ctx context.Context, payload []byte, send func(context.Context, []byte) error) error {
	client, err := jobs.New(jobs.Options{Addrs: []string{"127.0.0.1:9991"}})
	if err != nil {
		return err
	}
	defer client.Close()

	_, err = client.Submit(ctx, jobs.Job{ID: "welcome-42", Queue: "mail", Payload: payload})
	if err != nil {
		return err
	}

	err = jobs.Worker{
		Options:  jobs.Options{Addrs: []string{"127.0.0.1:9991"}},
		Queue:    "mail",
		Parallel: 8,
		Handle: func(ctx context.Context, j *jobs.Record) ([]byte, error) {
			return nil, send(ctx, j.Payload)
		},
	}.Run(ctx)
	return err
}
