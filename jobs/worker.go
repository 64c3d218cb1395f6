package jobs

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"sync"
	"time"

	"github.com/fdengine/fullduplex/jobs/wire"
	"github.com/fdengine/fullduplex/panics"
)

// Worker runs Handle for each job of a queue. A job runs at least once: when the worker dies, or is cut off for
// longer than Lease, another one gets the job. Options, Queue and Handle are required.
type Worker struct {
	Options Options // Member, MaxOutage and FailFast are the worker's
	Queue   string
	// Handle works on one job. Its output is kept with the job, up to the last wire.MaxOutput bytes; without one the
	// error is. An error, or a panic, lets the job run again after a pause, until it has no tries left. ctx
	// ends when the job is no longer this worker's: it was canceled, or another one has it.
	Handle func(ctx context.Context, j *wire.Record) (output []byte, err error)

	Name     string        // by which it is listed; default host name and process id
	Info     string        // for people
	Parallel int           // jobs at a time; default 1
	Lease    time.Duration // after which another worker gets the job of one that has died; default 30 s
}

const (
	idle     = time.Second     // how long a LEASE waits for work
	stopWait = 5 * time.Second // how long a stopping worker waits for the LEASE in flight
)

func (w Worker) withDefaults() Worker {
	host, _ := os.Hostname()
	host = host[:min(len(host), 40)]
	w.Name = cmp.Or(w.Name, fmt.Sprintf("%s:%d", cmp.Or(host, "worker"), os.Getpid()))
	w.Parallel = cmp.Or(w.Parallel, 1)
	w.Lease = cmp.Or(w.Lease, 30*time.Second)
	w.Options.Member, w.Options.MaxOutage, w.Options.FailFast = nil, -1, false
	return w
}

// validate returns all faults at once, of a Worker with defaults.
func (w Worker) validate() error {
	var errs []error
	bad := func(is bool, format string, args ...any) {
		if is {
			errs = append(errs, fmt.Errorf("jobs: worker: "+format, args...))
		}
	}
	bad(w.Queue == "" || len(w.Queue) > wire.MaxID, "Queue has %d bytes: want 1 to %d", len(w.Queue), wire.MaxID)
	bad(w.Handle == nil, "Handle is required")
	bad(w.Parallel < 1 || w.Parallel > wire.MaxCount, "Parallel is %d: want 1 to %d", w.Parallel, wire.MaxCount)
	bad(w.Lease < 100*time.Millisecond || w.Lease > wire.MaxLease, "Lease is %v: want 100ms to %v", w.Lease, wire.MaxLease)
	return errors.Join(errs...)
}

// Run works until ctx ends. It then completes the LEASE in flight, runs and reports every job that it holds, and
// returns nil. It waits for a leader as long as there is none. An error is permanent: an option, or a wrong secret.
func (w Worker) Run(ctx context.Context) (err error) {
	w = w.withDefaults()
	if err := w.validate(); err != nil {
		return err
	}
	results, err := New(w.Options)
	if err != nil {
		return err
	}
	defer results.Close()
	defer context.AfterFunc(ctx, func() {
		results.o.Logger.Log(slog.LevelInfo, "stopping once the leased jobs have run and a leader has their results")
	})()
	var wg sync.WaitGroup
	defer wg.Wait() // after leases has closed, so that no further job comes
	w.Options.Member, w.Options.wait = &wire.Member{Name: w.Name, Info: w.Info}, idle
	leases, err := New(w.Options)
	if err != nil {
		return err
	}
	defer leases.Close()

	leasing, abandon := outlive(ctx, stopWait)
	defer abandon()
	free := make(chan struct{}, w.Parallel)
	for range w.Parallel {
		free <- struct{}{}
	}
	for {
		select {
		case <-free:
		case <-ctx.Done():
		}
		if ctx.Err() != nil {
			return nil
		}
		count := 1 + len(free)
		got, err := leases.lease(leasing, wire.Lease{Queue: w.Queue, Worker: w.Name, Count: count, For: w.Lease, Wait: idle}, true)
		if ctx.Err() != nil && err != nil {
			return nil
		}
		if err != nil {
			return err
		}
		free <- struct{}{}
		for i := range got {
			<-free
			wg.Go(func() {
				w.work(results, &got[i])
				free <- struct{}{}
			})
		}
	}
}

// outlive returns a context that ends d after ctx does.
func outlive(ctx context.Context, d time.Duration) (context.Context, context.CancelFunc) {
	later, cancel := context.WithCancel(context.WithoutCancel(ctx))
	stop := context.AfterFunc(ctx, func() { time.AfterFunc(d, cancel) })
	return later, func() {
		stop()
		cancel()
	}
}

// work runs one job.
func (w *Worker) work(c *Client, j *wire.Record) {
	// A last try counts only once it is confirmed, so that a lost lease cannot fail a job that never ran.
	if j.Runs >= j.Tries && errors.Is(c.Renew(context.Background(), j, w.Lease), wire.Stale) {
		return
	}
	ctx, cancel := context.WithCancelCause(context.Background())
	var wg sync.WaitGroup
	wg.Go(func() { w.renew(ctx, cancel, c, j) })
	var output []byte
	failed := panics.Isolate("Handle", func() (err error) { output, err = w.Handle(ctx, j); return err })
	cancel(nil)
	wg.Wait()
	if failed != nil && len(output) == 0 {
		output = []byte(failed.Error())
	}
	output = output[max(0, len(output)-wire.MaxOutput):]
	finish := c.Done
	if failed != nil {
		finish = c.Fail
	}
	if err := finish(context.Background(), j, output); err != nil {
		w.Options.Logger.Log(slog.LevelWarn, "the outcome of a job was refused", "job", j.ID, "queue", j.Queue, "reason", err)
	}
}

// renew keeps the lease until ctx ends, and ends it when the job is another worker's.
func (w *Worker) renew(ctx context.Context, cancel context.CancelCauseFunc, c *Client, j *wire.Record) {
	tick := time.NewTicker(w.Lease / 3)
	defer tick.Stop()
	for {
		select {
		case <-tick.C:
		case <-ctx.Done():
			return
		}
		if err := c.Renew(ctx, j, w.Lease); errors.Is(err, wire.Stale) {
			cancel(err)
			return
		}
	}
}
