package jobs

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"time"

	"github.com/fdengine/fullduplex/jobs/wire"
	"github.com/fdengine/fullduplex/panics"
)

// outcome is the result of one run.
type outcome struct {
	output []byte
	err    error
}

// work runs and reports one job. Until chaining ends, it returns the next job if one is ready.
func (r *runner) work(chaining context.Context, j *Record) *Record {
	// A last try counts only once it is confirmed, so that a lost lease cannot fail a job that never ran.
	if j.Runs >= j.Tries && errors.Is(r.results.Renew(context.Background(), j, r.Lease), ErrStale) {
		return nil
	}
	o := r.run(j)
	if o.err != nil && len(o.output) == 0 {
		o.output = []byte(o.err.Error())
	}
	o.output = o.output[max(0, len(o.output)-wire.MaxOutput):]
	next, err := r.report(j, o, chaining.Err() == nil)
	if err != nil {
		r.Options.Logger.Log(slog.LevelWarn, "the outcome of a job was refused", "job", j.ID, "queue", j.Queue, "reason", err)
		return nil
	}
	if len(next) == 0 {
		return nil
	}
	return &next[0]
}

// report commits the outcome, together with a lease if chain is set and the cluster supports it.
func (r *runner) report(j *Record, o outcome, chain bool) ([]Record, error) {
	ctx := context.Background()
	if errors.Is(o.err, ErrDoNotRetry) {
		err := r.results.Abort(ctx, j, o.output)
		if !errors.Is(err, ErrUnsupported) {
			return nil, err
		}
		r.Options.Logger.Log(slog.LevelWarn, `"do not retry" is reported as an ordinary failure`, "job", j.ID, "reason", err)
	}
	finish := wire.Finish{ID: j.ID, Token: j.Token, Failed: o.err != nil, Output: o.output}
	if chain {
		if next, err := r.leaseNext(ctx, r.results, 1, 0, &finish); !errors.Is(err, ErrUnsupported) {
			return next, err
		}
	}
	return nil, r.results.ok(ctx, finish)
}

// run calls the handler and renews the lease meanwhile. A short job starts no goroutine for that.
func (r *runner) run(j *Record) outcome {
	ctx, cancel := context.WithCancelCause(context.Background())
	stopped := make(chan struct{})
	renewal := time.AfterFunc(r.Lease/3, func() {
		defer close(stopped)
		cancel(r.renew(ctx, j))
	})
	defer func() {
		if cancel(nil); !renewal.Stop() {
			<-stopped
		}
	}()
	if limit := min(cmp.Or(r.Timeout, j.Timeout), cmp.Or(j.Timeout, r.Timeout)); limit > 0 {
		return r.handleWithin(ctx, *j, limit)
	}
	return r.handle(ctx, j)
}

// renew keeps the lease until it is lost or ctx ends.
func (r *runner) renew(ctx context.Context, j *Record) error {
	tick := time.NewTicker(r.Lease / 3)
	defer tick.Stop()
	for {
		if err := r.results.Renew(ctx, j, r.Lease); errors.Is(err, ErrStale) {
			return err
		}
		select {
		case <-tick.C:
		case <-ctx.Done():
			return nil
		}
	}
}

func (r *runner) handle(ctx context.Context, j *Record) (o outcome) {
	o.err = panics.Isolate("Handle", func() (err error) { o.output, err = r.Handle(ctx, j); return err })
	if p, ok := errors.AsType[*panics.Error](o.err); ok {
		r.Options.Logger.Log(slog.LevelError, "a handler panicked", "job", j.ID, "queue", j.Queue, "err", p, "stack", string(p.Stack))
	}
	return o
}

// handleWithin takes a copy of the job, because the handler may outlive the call.
func (r *runner) handleWithin(ctx context.Context, j Record, limit time.Duration) (o outcome) {
	id, timedOut := j.ID, fmt.Errorf("%w after %v", ErrTimeout, limit)
	deadline := time.Now().Add(limit)
	ctx, cancel := context.WithDeadlineCause(ctx, deadline, timedOut)
	defer cancel()
	returned := make(chan outcome, 1)
	go func() { returned <- r.handle(ctx, &j) }()
	select {
	case o = <-returned:
		if time.Now().Before(deadline) {
			return o
		}
	case <-time.After(time.Until(deadline.Add(r.Grace))):
		r.Options.Logger.Log(slog.LevelWarn, "abandoning a handler that ignores its timeout", "job", id)
	}
	if output := bytes.TrimRight(o.output, "\n"); len(output) > 0 {
		o.output = fmt.Append(slices.Clip(output), "\n", timedOut)
	} else {
		o.output = []byte(timedOut.Error())
	}
	return outcome{o.output, errors.Join(timedOut, o.err)}
}
