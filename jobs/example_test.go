package jobs_test

import (
	"context"
	"fmt"
	"io"
	"log"
	"log/slog"
	"os"
	"time"

	"github.com/fdengine/fullduplex/jobs"
	"github.com/fdengine/fullduplex/jobs/server"
)

// A worker runs one job on an embedded node. With a cluster, list all nodes in Addrs.
func ExampleWorker() {
	dir, err := os.MkdirTemp("", "jobs")
	if err != nil {
		log.Fatal(err)
	}
	defer os.RemoveAll(dir)
	node, err := server.Start(server.Options{Dir: dir, Addr: "127.0.0.1:0", Log: slog.New(slog.NewTextHandler(io.Discard, nil))})
	if err != nil {
		log.Fatal(err)
	}
	defer node.Close()

	o := jobs.Options{Addrs: []string{node.Addr()}}
	c, err := jobs.New(o)
	if err != nil {
		log.Fatal(err)
	}
	defer c.Close()
	if _, err := c.Submit(context.Background(), jobs.Job{ID: "invoice-17", Queue: "mail", Payload: []byte("hello")}); err != nil {
		log.Fatal(err)
	}

	ctx, cancel := context.WithCancel(context.Background())
	err = jobs.Worker{Options: o, Queue: "mail", Handle: func(_ context.Context, j *jobs.Record) ([]byte, error) {
		fmt.Printf("%s: %s\n", j.ID, j.Payload)
		cancel()
		return nil, nil
	}}.Run(ctx)
	fmt.Println(err)
	// Output:
	// invoice-17: hello
	// <nil>
}

// A handler chooses when its job runs again.
func ExampleSnooze() {
	send := func(context.Context, []byte) error { return nil }
	o := jobs.Options{Addrs: []string{"localhost:9991"}}
	w := jobs.Worker{Options: o, Queue: "mail"}
	w.Handle = func(ctx context.Context, j *jobs.Record) ([]byte, error) {
		if time.Now().Hour() < 8 {
			return nil, jobs.Snooze(time.Hour) // spends no try
		}
		if err := send(ctx, j.Payload); err != nil {
			return nil, jobs.RetryAfter(time.Minute, err) // spends a try
		}
		return []byte("sent"), nil
	}
}
