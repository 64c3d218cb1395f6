package batcher

import (
	"runtime"

	"github.com/fdengine/fullduplex/fdengine"
	"github.com/fdengine/fullduplex/internal/goroutine"
	"github.com/fdengine/fullduplex/panics"
)

// work is the loop of one worker. It sends b and then the waiting batches, until none is left. It
// does nothing if b is nil.
func (q *Queue) work(worker int, b *Batch) {
	exited := func(p *panics.Error) { go q.work(worker, q.abort(worker, b, p)) }
	growStack(false)
	for b != nil {
		var r Result
		err := panics.Guard("producer", exited, func() error { r = q.sender.Send(q.ctx, worker, b); return nil })
		if err != nil {
			b = q.abort(worker, b, err)
		} else {
			b = q.finish(worker, b, r)
		}
	}
}

// growStack gives a new worker the 8 KiB of stack that a send needs. Growing the stack deep inside the
// send would adjust every frame, which costs a third of the CPU if each batch has one job.
//
// Pass false: the array then still enlarges the frame, but no time is spent on zeroing it.
//
//go:noinline
func growStack(use bool) {
	if use {
		var room [4 << 10]byte
		runtime.KeepAlive(&room)
	}
}

// abort fails a batch whose Send panicked or called Goexit, and returns the worker's next batch.
func (q *Queue) abort(worker int, b *Batch, cause error) *Batch {
	q.sender.Panicked(cause)
	b.Pin()
	err := &fdengine.CallError{Fate: fdengine.MaybeExecuted, Cause: cause}
	if b.stage == filling { // read without the lock: only this worker changes b.stage
		err.Fate = fdengine.NotSent
	}
	return q.finish(worker, b, Result{Err: err})
}

// finish gives the jobs of b their outcome, and returns the worker's next batch. If there is none,
// it marks the worker idle before it wakes the callers, so that a lone caller's next job goes to
// the same worker.
func (q *Queue) finish(worker int, b *Batch, r Result) *Batch {
	defer func() {
		for part := range b.parts() {
			close(part.done)
		}
	}()
	q.mu.Lock()
	defer q.mu.Unlock()
	if b.live > 0 && q.sender.Fatal(r) {
		q.cancel()
		q.stopLocked()
	}
	rest := r
	for part := range b.parts() {
		part.result, rest = rest.cut(part.live)
		q.settleLocked(part)
	}
	if r.RoundTrip > 0 && q.limits.MaxWorkers > q.limits.Workers {
		q.scaleLocked(r.RoundTrip)
	}
	return q.nextLocked(worker)
}

// settleLocked counts the jobs of b, which has its result, and arranges for their callbacks.
func (q *Queue) settleLocked(b *Batch) {
	q.woken.Add(int32(b.waiters))
	q.advanceLocked(b, finished)
	q.countLocked(tally(b.result, b.live))
	if b.callbacks == 0 {
		q.releaseLocked(b)
		return
	}
	q.mu.due = append(q.mu.due, b)
	if !q.mu.dispatch {
		q.mu.dispatch = true
		q.mu.goroutines++
		go q.dispatch(shift(&q.mu.due), 0)
	}
}

func tally(r Result, jobs int) (t Tally) {
	added := r.Added
	for i := range r.Failed {
		if i < r.Added {
			added--
		}
	}
	if r.Unconfirmed != nil {
		t.Unconfirmed = added
	} else {
		t.Added = added
	}
	switch failed := jobs - added - len(r.Failed); fdengine.FateOf(r.Err) {
	case fdengine.Answered:
		t.Refused = failed
	case fdengine.NotSent:
		t.NotSent = failed
	default:
		t.Maybe = failed
	}
	t.Refused += len(r.Failed)
	return t
}

// shift removes and returns the first batch of a list, or nil if it is empty.
func shift(list *[]*Batch) (first *Batch) {
	switch all := *list; len(all) {
	case 0:
	case 1: // the last element: truncate the list, so that its array is reused
		first = all[0]
		all[0] = nil
		*list = all[:0]
	default:
		first = all[0]
		all[0] = nil
		*list = all[1:]
	}
	return first
}

// dispatch runs the callbacks of b, starting with job i, and then those of the other finished
// batches.
func (q *Queue) dispatch(b *Batch, i int) {
	q.dispatcher.Store(goroutine.ID())
	exited := func(p *panics.Error) {
		q.sender.Panicked(p)
		go q.dispatch(b, i+1)
	}
	run := func() error {
		for ; i < len(b.jobs); i++ {
			if done := b.jobs[i].done; done != nil {
				done.Done(b.outcome(i))
			}
		}
		return nil
	}
	for b != nil {
		if err := panics.Guard("producer callback", exited, run); err != nil {
			q.sender.Panicked(err)
			i++
		} else {
			b, i = q.dispatched(b), 0
		}
	}
}

// dispatched releases b, whose callbacks have run, and returns the next batch with callbacks to
// run.
func (q *Queue) dispatched(b *Batch) (next *Batch) {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.releaseLocked(b)
	next = shift(&q.mu.due)
	if next == nil {
		q.mu.dispatch = false
		q.dispatcher.Store(0)
		q.exitLocked()
	}
	return next
}

// inCallback reports whether it is called from one of the queue's callbacks.
func (q *Queue) inCallback() bool {
	id := q.dispatcher.Load()
	return id != 0 && id == goroutine.ID()
}

// exitLocked records that one of the queue's goroutines is exiting.
func (q *Queue) exitLocked() {
	q.mu.goroutines--
	if q.mu.goroutines == 0 {
		q.sender.Rest()
	}
	q.endIfDrainedLocked()
}
