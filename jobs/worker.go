package jobs

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/fdengine/fullduplex/jobs/wire"
)

// Worker runs Handle for each job of its queues. If the worker dies or is disconnected for longer
// than Lease, its jobs that have tries left run again, so Handle should be idempotent. Options,
// Handle, and Queue or Queues are required.
type Worker struct {
	Options Options // Member, MaxOutage, FailFast and Budget are ignored
	Queue   string
	// Handle works on one job. The last wire.MaxOutput bytes of its output, or else its error, are stored with the
	// job. An error beside an output is stored as the run's [wire.RunError.Reason]. Options.Logger gets the stack of a panic.
	// After an error or a panic the job is retried with backoff, until it has no tries left or the error matches
	// [ErrDoNotRetry]. ctx ends when the job is canceled, its lease is lost, the run times out or StopTimeout
	// has passed; it has the values of Run's context. Return [Snooze] or [RetryAfter] to choose when the job runs again.
	Handle func(ctx context.Context, j *Record) (output []byte, err error)

	Name     string        // shown in Stats; default host name and process id
	Info     string        // free-form description, shown in Stats
	Parallel int           // maximum concurrent jobs; default 1
	Lease    time.Duration // lease duration, renewed while Handle runs; default 30 s

	// Queues are served in turn, together with Queue. Priorities apply within a queue.
	Queues []string
	// Timeout fails a run that takes longer, as does the job's own Timeout; 0 = none.
	Timeout time.Duration
	// Grace is how long Handle has to return after either timeout; default 500 ms. The worker then reports the run
	// and abandons the call, which no longer counts toward Parallel or delays the return of Run.
	Grace time.Duration
	// StopTimeout is how long handlers may continue after Run's context has ended; 0 = until they return. They are
	// then canceled with [ErrStopped]. Unless one still succeeds or chooses its job's fate with [ErrDoNotRetry],
	// [Snooze] or [RetryAfter], its job is handed back without spending a try.
	StopTimeout time.Duration
}

const (
	idle     = time.Second     // how long a LEASE waits for work
	stopWait = 5 * time.Second // how long a stopping worker waits for the LEASE in flight, and for hand-backs

	defaultGrace = 500 * time.Millisecond // fits in the second that the server allows after any timeout

	// For clusters below version 3.
	probeInterval = 10 * time.Second       // between attempts to use the newer requests
	pollWait      = 100 * time.Millisecond // replaces idle when several queues are polled
)

func (w Worker) withDefaults() Worker {
	w.Name = cmp.Or(w.Name, processName())
	if w.Queue != "" || len(w.Queues) == 0 {
		w.Queues = append([]string{w.Queue}, w.Queues...)
	}
	w.Queues = slices.Compact(slices.Sorted(slices.Values(w.Queues)))
	w.Grace = cmp.Or(w.Grace, defaultGrace)
	w.Parallel = cmp.Or(w.Parallel, 1)
	w.Lease = cmp.Or(w.Lease, 30*time.Second)
	w.Options.Member, w.Options.MaxOutage, w.Options.FailFast, w.Options.Budget = nil, -1, false, 0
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
	for _, name := range w.Queues {
		bad(name == "" || len(name) > wire.MaxID, "Queue has %d bytes: want 1 to %d", len(name), wire.MaxID)
	}
	bad(len(w.Queues) > wire.MaxQueues, "Queues has %d names: want at most %d", len(w.Queues), wire.MaxQueues)
	bad(w.Timeout < 0 || w.Timeout > wire.MaxTimeout, "Timeout is %v: want 0 to %v", w.Timeout, wire.MaxTimeout)
	bad(w.Grace < 0, "Grace is %v: want at least 0", w.Grace)
	bad(w.StopTimeout < 0, "StopTimeout is %v: want at least 0", w.StopTimeout)
	bad(w.Handle == nil, "Handle is required")
	bad(w.Parallel < 1 || w.Parallel > wire.MaxCount, "Parallel is %d: want 1 to %d", w.Parallel, wire.MaxCount)
	bad(w.Lease < 100*time.Millisecond || w.Lease > wire.MaxLease, "Lease is %v: want 100ms to %v", w.Lease, wire.MaxLease)
	return errors.Join(errs...)
}

// Run works until ctx ends. It then completes the LEASE in flight, runs and reports every job that it holds, and
// returns nil. It waits for a leader as long as there is none. An error is permanent: an option, or a wrong secret.
//
// With a StopTimeout, Run returns at most StopTimeout, Grace and 5 s after ctx ends, even without a leader.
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
	r := &runner{Worker: w, results: results, values: context.WithoutCancel(ctx), reporting: context.Background()}
	if w.StopTimeout > 0 {
		overdue, cancelOverdue := outlive(ctx, w.StopTimeout)
		defer cancelOverdue()
		reporting, cancelReporting := outlive(overdue, min(w.Grace, wire.MaxTimeout)+stopWait)
		defer cancelReporting()
		r.overdue, r.reporting = overdue.Done(), reporting
	}
	var wg sync.WaitGroup
	defer wg.Wait() // after leases has closed, so that no further job comes
	w.Options.Member, w.Options.wait = &wire.Member{Name: w.Name, Info: w.Info}, idle
	leases, err := New(w.Options)
	if err != nil {
		return err
	}
	defer leases.Close()

	r.leases = leases
	chaining, stopChaining := context.WithCancel(ctx)
	defer stopChaining()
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
		got, err := r.await(leasing, 1+len(free))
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
				for j := &got[i]; j != nil; {
					j = r.work(chaining, j)
				}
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

// runner is a running Worker. Idle slots share one waiting LEASE on leases. A busy slot gets its next
// job with each completion on results, where no request waits.
type runner struct {
	Worker
	leases, results *Client
	values          context.Context           // Run's, but never canceled
	overdue         <-chan struct{}           // closed when StopTimeout has passed; nil without one
	reporting       context.Context           // ends when a stopping worker gives up on the cluster
	refused         atomic.Pointer[time.Time] // when the cluster last refused a version 3 request
	refusedReason   atomic.Pointer[time.Time] // when it last refused the reason of a failure
	turn            int                       // the queue polled last; owned by Run
}

// leaseNext sends a version 3 LEASE, unless the cluster has recently refused one.
func (r *runner) leaseNext(ctx context.Context, c *Client, count int, wait time.Duration, finish *wire.Finish) ([]Record, error) {
	return probe(&r.refused, func() ([]Record, error) { return do(ctx, c, r.nextRequest(count, wait, finish), wire.ReadJobs) })
}

// probe calls send, unless the cluster has recently refused that kind of request as unsupported.
func probe(refused *atomic.Pointer[time.Time], send func() ([]Record, error)) ([]Record, error) {
	if at := refused.Load(); at != nil && time.Since(*at) < probeInterval {
		return nil, ErrUnsupported
	}
	got, err := send()
	if errors.Is(err, ErrUnsupported) {
		refused.Store(new(time.Now()))
	}
	return got, err
}

func (r *runner) nextRequest(count int, wait time.Duration, finish *wire.Finish) wire.LeaseNext {
	once := wire.LeaseOnce{Lease: r.request(0, count, wait), ID: rand.Text(), Confirm: true}
	q := wire.LeaseNext{LeaseOnce: once, Queues: r.Queues[1:], Finish: finish}
	if r.Grace > defaultGrace {
		q.Grace = min(r.Grace, wire.MaxTimeout)
	}
	return q
}

func (r *runner) request(queue, count int, wait time.Duration) Lease {
	return Lease{Queue: r.Queues[queue], Worker: r.Name, Count: count, For: r.Lease, Wait: wait}
}

// await leases up to count jobs, and waits a while if there are none.
func (r *runner) await(ctx context.Context, count int) ([]Record, error) {
	if len(r.Queues) > 1 || r.Grace > defaultGrace {
		if got, err := r.leaseNext(ctx, r.leases, count, idle, nil); !errors.Is(err, ErrUnsupported) {
			return got, err
		}
	}
	confirm := LeaseOptions{Confirm: true}
	if len(r.Queues) == 1 {
		return r.leases.LeaseWith(ctx, r.request(0, count, idle), confirm)
	}
	for range r.Queues {
		r.turn = (r.turn + 1) % len(r.Queues)
		if got, err := r.leases.LeaseWith(ctx, r.request(r.turn, count, 0), confirm); err != nil || len(got) > 0 {
			return got, err
		}
	}
	return r.leases.LeaseWith(ctx, r.request(r.turn, count, pollWait), confirm)
}
