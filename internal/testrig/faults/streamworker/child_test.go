package streamworker

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"log/slog"
	"os"
	"os/signal"
	"strings"
	"syscall"
	"testing"
	"time"

	"go.uber.org/goleak"

	"github.com/fdengine/fullduplex/pool"
	"github.com/fdengine/fullduplex/redis"
)

var (
	childAddrs       = flag.String("child.addrs", "", "run a worker for these servers instead of the tests")
	childTTR         = flag.Duration("child.ttr", 0, "the worker's TTR")
	childStopTimeout = flag.Duration("child.stop", 0, "the worker's StopTimeout")
)

const (
	stream, deadStream, group = "jobs", "{jobs}:dead", "workers"

	parallel = 8
	tries    = 5
	ready    = "handling signals"
)

// The kinds of job.
const (
	healthy  = "healthy"
	flaky    = "flaky"    // panics in its first delivery
	broken   = "broken"   // always fails
	rejected = "rejected" // returns ErrDoNotRetry
)

func TestMain(m *testing.M) {
	flag.Parse()
	if *childAddrs == "" {
		goleak.VerifyTestMain(m)
	} else if err := errors.Join(work(), goleak.Find()); err != nil {
		slog.Error("the worker failed", "error", err)
		os.Exit(1)
	}
}

// work is a worker process. Its standard output is the ledger.
func work() error {
	ctx, stop := signal.NotifyContext(context.Background(), syscall.SIGTERM)
	defer stop()
	slog.Info(ready)
	open, o := redis.New, redis.Options{Addr: *childAddrs}
	if addrs := strings.Split(*childAddrs, ","); len(addrs) > 1 {
		open, o = redis.NewCluster, redis.Options{Addrs: addrs}
	}
	o.Engine.Logger = pool.NewLogger(slog.Default())
	c, err := open(o)
	if err != nil {
		return err
	}
	defer func() { _ = c.Close(); <-c.Done() }()
	return redis.StreamWorker{
		Client: c, Options: redis.StreamOptions{Stream: stream, Group: group, TTR: *childTTR}, Handle: handle,
		Parallel: parallel, Tries: tries, DeadStream: deadStream, Delete: true, StopTimeout: *childStopTimeout,
	}.Run(ctx)
}

func handle(ctx context.Context, j *redis.Job) error {
	fmt.Println("start", j.ID, j.Deliveries)
	takes, err := time.ParseDuration(j.Fields["takes"])
	if err != nil {
		return err
	}
	select {
	case <-time.After(takes):
	case <-ctx.Done():
		return context.Cause(ctx)
	}
	switch kind := j.Fields["kind"]; {
	case kind == flaky && j.Deliveries == 1:
		panic(flaky)
	case kind == broken:
		return errors.New(broken)
	case kind == rejected:
		return redis.ErrDoNotRetry
	}
	fmt.Println("done", j.ID, j.Deliveries)
	return nil
}
