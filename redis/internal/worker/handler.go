package worker

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"time"

	"github.com/fdengine/fullduplex/panics"
)

const (
	// maxReason limits the characters that are kept of a handler's error.
	maxReason = 1000
	// superviseAfter spares instant jobs the cost of supervision. It is below a third of any valid TTR.
	superviseAfter = 3 * time.Millisecond
)

// handlerCall is one call of the user's handler. Its supervisor finishes it, or the handler's goroutine if the
// handler returns before the supervisor has started.
type handlerCall struct {
	*runner
	reporter Reporter
	job      Delivery
	timeout  time.Duration // 0 = none
	owner    interface{ finish(result) }

	returned chan struct{} // closed when a supervised handler has returned
	result   result        // the handler's goroutine owns it until then
}

// result is how a try ended.
type result struct {
	succeeded bool
	lost      bool // a renewal found the reservation lost
	stopped   bool // the worker's stop has cut the try short
	final     bool // the job must not run again
	reason    string
	pause     pause
	err       error // only for Backoff, because its methods are the user's code
}

// run calls the handler, and starts a supervisor if that takes a while.
func (h *handlerCall) run() {
	ctx, cancel := context.WithCancelCause(h.handling)
	if h.timeout > 0 {
		var stopTimer context.CancelFunc
		ctx, stopTimer = context.WithTimeout(ctx, h.timeout)
		defer stopTimer()
	}
	h.returned = make(chan struct{})
	supervisor := time.AfterFunc(superviseAfter, func() { h.owner.finish(h.supervise(ctx, cancel)) })
	defer func() { // also after runtime.Goexit
		defer cancel(nil)
		h.result.stopped = h.handling.Err() != nil
		unsupervised := supervisor.Stop()
		if unsupervised {
			h.owner.finish(h.result)
		} else {
			close(h.returned)
		}
	}()
	panicked := func(p *panics.Error) {
		h.result = result{reason: describe(p), err: p}
		h.reporter.Log(slog.LevelError, "a job's handler panicked", "id", h.job.ID(), "reason", h.result.reason, "stack", string(p.Stack))
	}
	err := panics.Guard("Handle", panicked, func() error {
		h.result = checkSnooze(ctx, resultOf(h.job.Handle(ctx)))
		return nil
	})
	if p, ok := err.(*panics.Error); ok {
		panicked(p)
	}
}

func resultOf(err error) result {
	if err == nil {
		return result{succeeded: true}
	}
	return result{final: errors.Is(err, ErrDoNotRetry), reason: describe(err), pause: pauseOf(err), err: err}
}

func describe(err error) string { return fmt.Sprintf("%.*s", maxReason, fmt.Sprint(err)) }

// supervise renews the job until its handler returns or is abandoned.
func (h *handlerCall) supervise(ctx context.Context, cancel context.CancelCauseFunc) result {
	stopRenewing := h.startRenewing(cancel)
	r := h.await(ctx)
	r.lost = stopRenewing()
	return r
}

// await waits for the handler, until Grace after its context is done.
func (h *handlerCall) await(ctx context.Context) result {
	select {
	case <-h.returned:
	case <-ctx.Done():
		select {
		case <-h.returned:
		case <-time.After(h.Grace):
		}
	}
	select {
	case <-h.returned:
		return h.result
	default:
		cause := context.Cause(ctx)
		h.reporter.Log(slog.LevelWarn, "abandoning a handler that ignores its context", "id", h.job.ID(), "reason", cause)
		return result{stopped: h.handling.Err() != nil, reason: "the handler was abandoned: " + cause.Error(), err: cause}
	}
}

// reasonNotToRun returns the result of a job with that many tries whose handler must not be called.
func (r *runner) reasonNotToRun(job Delivery, tries int) (_ result, ok bool) {
	switch n := job.Deliveries(); {
	case n > givenUpCount, n > tries && !isLastTry(n, tries):
		return result{final: n > givenUpCount, reason: r.whyNotRun(job, tries)}, true
	case r.reserving.Err() != nil:
		return result{stopped: true, reason: ErrStopped.Error()}, true
	}
	return result{}, false
}
