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
	childMaxPause    = flag.Duration("child.pause", 0, "the worker's MaxPause")
)

const (
	stream, deadStream, group = "jobs", "{jobs}:dead", "workers"
	parkedSet                 = "{jobs}:later:workers"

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

	scheduled = "scheduled" // snoozes until longPause after it was added
	postponed = "postponed" // fails its first delivery, and asks for longPause
	distant   = "distant"   // snoozes for an hour, so it outlasts the test
)

// longPause is above faultTTR, so that the job is parked.
const longPause = 2 * faultTTR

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
	var o redis.Options
	o.Engine.Logger = pool.NewLogger(slog.Default())
	c, err := connect(strings.Split(*childAddrs, ","), o)
	if err != nil {
		return err
	}
	defer func() { _ = c.Close(); <-c.Done() }()
	return redis.StreamWorker{
		Client: c, Options: redis.StreamOptions{Stream: stream, Group: group, TTR: *childTTR}, Handle: handle,
		Parallel: parallel, Tries: tries, DeadStream: deadStream, Delete: true, StopTimeout: *childStopTimeout, MaxPause: *childMaxPause,
	}.Run(ctx)
}

// connect takes several addresses for a cluster.
func connect(addrs []string, o redis.Options) (*redis.Client, error) {
	if len(addrs) > 1 {
		o.Addrs = addrs
		return redis.NewCluster(o)
	}
	o.Addr = addrs[0]
	return redis.New(o)
}

// record appends an event to the ledger, dated the given time from now.
func record(event string, j *redis.Job, after time.Duration) {
	fmt.Println(event, j.ID, j.Deliveries, time.Now().Add(after).UnixMilli())
}

func handle(ctx context.Context, j *redis.Job) error {
	record("start", j, 0)
	takes, err := time.ParseDuration(j.Fields["takes"])
	if err != nil {
		return err
	}
	select {
	case <-time.After(takes):
	case <-ctx.Done():
		return context.Cause(ctx)
	}
	added, err := time.Parse(time.RFC3339Nano, j.Fields["added"])
	if err != nil {
		return err
	}
	left := time.Until(added.Add(longPause))
	switch kind := j.Fields["kind"]; {
	case kind == scheduled && left > 0:
		record("snooze", j, left)
		return redis.Snooze(left)
	case kind == distant:
		record("snooze", j, time.Hour)
		return redis.Snooze(time.Hour)
	case kind == postponed && j.Deliveries == 1:
		record("retry", j, longPause)
		return redis.RetryAfter(longPause, errors.New(postponed))
	case kind == flaky && j.Deliveries == 1:
		panic(flaky)
	case kind == broken:
		return errors.New(broken)
	case kind == rejected:
		return redis.ErrDoNotRetry
	}
	record("done", j, 0)
	return nil
}
