// Command submitter appends each line of standard input to a Redis list, as a job. It is a complete
// high-throughput submitter, meant to be copied:
//
//	seq 1000000 | go run ./examples/submitter redis://127.0.0.1:6379 jobs
//
// One goroutine streams the jobs in bounded memory, and a producer adds each at most once, however
// often the connection is cut. Ctrl-C stops the reading at once, and a failed job at the next line.
// The jobs under way then get 10 s. The exit code is 0 only if all the input was added.
//
// Batches of jobs can overtake each other, unless you set Lanes to 1. Copy main.go and submit.go: the
// test needs this repository's test servers.
package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log"
	"os"
	"os/signal"
	"syscall"
	"time"

	"github.com/fdengine/fullduplex/redis"
)

func main() {
	log.SetFlags(0)
	if len(os.Args) != 3 {
		log.Fatal("usage: submitter redis://HOST:PORT LIST < jobs.txt")
	}
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	context.AfterFunc(ctx, stop) // a second Ctrl-C kills the process
	if err := run(ctx, os.Args[1], os.Args[2], interruptible(ctx, os.Stdin), os.Stdout); err != nil {
		log.Fatal(err)
	}
}

// run submits the lines of in. It writes each failure to out, and then the totals.
func run(ctx context.Context, url, list string, in io.Reader, out io.Writer) error {
	options, err := redis.ParseURL(url)
	if err != nil {
		return err
	}
	client, err := redis.New(options)
	if err != nil {
		return err
	}
	defer client.Close()
	// Replicas: 1 would wait for a replica, and Lanes: 1 would keep the order of the lines.
	producer, err := redis.NewListProducer(client, redis.ProducerOptions{Key: list})
	if err != nil {
		return err
	}
	defer producer.Close()
	if err := producer.Check(ctx); err != nil { // finds a wrong address or password before any job is read
		return err
	}
	t, err := submit(ctx, producer, in, out, 10*time.Second)
	_, printErr := fmt.Fprintf(out, "through line %d: %d added, %d unconfirmed, %d in doubt, %d not sent, %d refused\n",
		t.lastLine, t.added, t.unconfirmed, t.inDoubt, t.notSent, t.refused)
	return errors.Join(err, printErr)
}

// interruptible returns a reader of in that fails once ctx is done. A read from a terminal or a pipe
// cannot be canceled, so a goroutine does it.
func interruptible(ctx context.Context, in io.Reader) io.Reader {
	r, w := io.Pipe()
	go func() {
		defer context.AfterFunc(ctx, func() { w.CloseWithError(context.Cause(ctx)) })()
		_, err := io.Copy(w, in)
		w.CloseWithError(err)
	}()
	return r
}
