package worker

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"sync/atomic"
	"time"

	"github.com/fdengine/fullduplex/panics"
)

// maxReason limits the characters that are kept of a handler's error.
const maxReason = 1000

// try is a job in its slot. The handler's goroutine finishes it, unless the handler is abandoned.
type try struct {
	worker  *Worker
	job     Job
	renewal renewal
	ended   atomic.Bool   // the handler has returned or was abandoned
	stored  chan struct{} // closed when the slot is free
}

// result is how a try ended. It holds no error, because the methods of one are the user's code.
type result struct {
	succeeded bool
	lost      bool // a renewal found the reservation lost
	stopped   bool // the worker's stop has cut the try short
	final     bool // the job must not run again
	reason    string
}

func (t *try) run() {
	switch w, deliveries := t.worker, t.job.Deliveries(); {
	case deliveries > w.Tries:
		const format = "not run: delivery %d exceeds Tries (%d); a crash, a lost reply or an expired prefetch also spends a try"
		t.finish(result{final: true, reason: fmt.Sprintf(format, deliveries, w.Tries)})
	case w.reserving.Err() != nil:
		t.finish(result{stopped: true, reason: ErrStopped.Error()})
	default:
		t.handle()
	}
}

// handle calls the handler, and renews the reservation meanwhile.
func (t *try) handle() {
	w := t.worker
	ctx, cancel := context.WithCancelCause(w.handling)
	if w.Timeout > 0 {
		var stopTimer context.CancelFunc
		ctx, stopTimer = context.WithTimeout(ctx, w.Timeout)
		defer stopTimer()
	}
	t.renewal.start(w, t.job, cancel)
	stopWatching := context.AfterFunc(ctx, func() { t.abandonAfterGrace(context.Cause(ctx)) })

	var r result
	defer func() { // also after runtime.Goexit
		stopWatching()
		cancel(nil)
		abandoned := t.ended.Swap(true)
		if !abandoned {
			t.handled(r)
		}
	}()
	panicked := func(p *panics.Error) {
		r = result{reason: describe(p)}
		w.queue.Log(slog.LevelError, "a job's handler panicked", "id", t.job.ID(), "reason", r.reason, "stack", string(p.Stack))
	}
	err := panics.Guard("Handle", panicked, func() error {
		r = resultOf(t.job.Handle(ctx))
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
	return result{final: errors.Is(err, ErrDoNotRetry), reason: describe(err)}
}

func describe(err error) string { return fmt.Sprintf("%.*s", maxReason, fmt.Sprint(err)) }

// abandonAfterGrace fails the try, unless its canceled handler returns in time.
func (t *try) abandonAfterGrace(cause error) {
	select {
	case <-time.After(t.worker.Grace):
	case <-t.stored:
	}
	returned := t.ended.Swap(true)
	if !returned {
		t.worker.queue.Log(slog.LevelWarn, "abandoning a handler that ignores its context", "id", t.job.ID(), "reason", cause)
		t.handled(result{reason: "the handler was abandoned: " + cause.Error()})
	}
}

// handled finishes a try whose handler has returned or was abandoned.
func (t *try) handled(r result) {
	r.stopped = t.worker.handling.Err() != nil
	r.lost = t.renewal.stop()
	t.finish(r)
}

// finish stores the outcome, and frees the slot.
func (t *try) finish(r result) {
	w := t.worker
	w.store(t.job, r)
	close(t.stored)
	<-w.slots
	w.running.Done()
}
