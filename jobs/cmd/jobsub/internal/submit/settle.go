package submit

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/fdengine/fullduplex/carry"
	"github.com/fdengine/fullduplex/jobs/wire"
)

// maxCarried is the size in bytes of the largest job whose Ticket.Carrier is kept for reuse.
const maxCarried = 16 << 10

// carriedLimit returns maxCarried, scaled down once the window has grown, so that the additional
// tickets do not increase the total memory that tickets can retain.
func (r *Run) carriedLimit() int {
	if r.made <= r.o.Window {
		return maxCarried
	}
	return maxCarried * r.o.Window / r.made
}

// ticket returns a free ticket for a job of the given size. It collects finished tickets before it
// allocates one, and allocates no more than the window holds. If the window is full, of jobs or of bytes, it
// waits until a quarter of its jobs have finished, so that the next ones are sent in a burst rather
// than one by one.
func (r *Run) ticket(ctx context.Context, size int) (t *Ticket, _ error) {
	fits := func() bool {
		bytesFit := r.bytes == 0 || r.bytes+int64(size) <= r.o.windowBytes()
		return bytesFit && r.windowHolds(r.made-len(r.free)+1)
	}
	for {
		if n := len(r.free); n > 0 && fits() {
			t, r.free = r.free[n-1], r.free[:n-1]
			return t, nil
		}
		had := len(r.free)
		need := max(1, (r.made-had)/4)
		if r.widener != nil && r.parts == nil { // the first batch is small, and may widen the window
			need = 1
		}
		if err := r.collect(need); err != nil {
			return nil, err
		}
		if len(r.free) > had {
			continue
		}
		if fits() {
			r.made++
			return &Ticket{MayHold: true}, nil
		}
		r.sendHeld(ctx)
		select {
		case <-r.outcomes.wake:
		case <-r.tick:
			if err := r.checkpoint(); err != nil {
				return nil, err
			}
		case <-ctx.Done():
			return nil, ErrInterrupted
		}
	}
}

// windowHolds reports whether that many jobs may be in flight.
func (r *Run) windowHolds(jobs int) bool {
	if jobs <= r.o.Window {
		return true
	}
	return r.widener != nil && jobs <= r.widener.WantedWindow()
}

// collect records the outcomes received so far and frees their tickets. If there are none, it asks
// to be woken once the given number of outcomes has arrived. It returns ErrHopeless if an outcome
// must stop the run, or an error from writing the report.
func (r *Run) collect(need int) error {
	from := len(r.free)
	r.free = r.outcomes.collect(r.free, need)
	var first error
	limit := r.carriedLimit()
	for _, t := range r.free[from:] {
		r.recordOutcome(t)
		r.bytes -= int64(t.size)
		if t.size > limit {
			t.Carrier = nil
		}
		if t.err == nil {
			continue
		}
		r.failures.add(t.fate, t.err)
		r.left.add(t)
		err := r.report.write(Note{Line: t.Line, ID: string(t.ID), Fate: t.fate.String(), Error: t.err.Error()})
		if err == nil && t.fate != carry.Answered && r.o.Hopeless(t.err) {
			err = fmt.Errorf("%w: %w", ErrHopeless, t.err)
		}
		if err == nil && errors.Is(t.err, wire.Full) {
			err = fmt.Errorf("%w: the cluster is at a limit: %w", ErrHopeless, t.err)
		}
		if first == nil {
			first = err
		}
		t.err = nil // let the error be garbage collected
	}
	return first
}

// recordOutcome records one outcome in its target's account, the ledger and the journal.
func (r *Run) recordOutcome(t *Ticket) {
	if t.isSkipped() {
		r.skipSettled(t)
		return
	}

	for len(r.parts) <= t.Traits.Part {
		r.parts = append(r.parts, Account{})
	}
	part := &r.parts[t.Traits.Part]
	part.Accepted++
	part.settle(t)
	if t.err == nil && !t.Known {
		r.countFilled(t.queue, true)
	}
	if r.o.Ledger != nil {
		r.o.Ledger.settled(t)
	}
	if r.o.Journal != nil {
		r.record(t)
	}
}

// settleAll waits until the outcome of every accepted job is recorded, or ctx is done. It returns
// the first error from collecting outcomes or flushing the journal.
func (r *Run) settleAll(ctx context.Context) error {
	var first error
	for {
		had := len(r.free)
		err := errors.Join(r.collect(max(1, r.made-had)), r.flush())
		if first == nil {
			first = err
		}
		if len(r.free) == r.made {
			return first
		}
		if len(r.free) > had {
			continue // loop again: r.collect arranges a wakeup only when it finds no outcomes
		}
		select {
		case <-r.outcomes.wake:
		case <-r.tick:
		case <-ctx.Done():
			return first
		}
	}
}

// drain waits up to Options.Drain for the outstanding outcomes of an interrupted run.
func (r *Run) drain() error {
	ctx, cancel := context.WithTimeout(context.Background(), max(0, r.o.Drain))
	defer cancel()
	return r.settleAll(ctx)
}

// shutdown shuts the target down and records the remaining outcomes. A job that still has no
// outcome afterwards indicates a bug in the target, and is reported in the error.
//
// The target may wait through an outage, but only for settleGrace once run is done.
func (r *Run) shutdown(run context.Context, to Target) error {
	ctx, cancel := context.WithTimeout(context.Background(), settleGrace+max(r.o.Outage, 0))
	defer cancel()
	defer context.AfterFunc(run, func() { time.AfterFunc(settleGrace, cancel) })()

	open := r.made - len(r.free)
	if open > 0 { // the wait for replies is over, so fail these jobs at once
		cancel()
	}
	err := to.Shutdown(ctx)
	losses := lossesIn(err)
	if cutShort := open == 0 && errors.Is(ctx.Err(), context.Canceled); cutShort {
		err = errors.Join(ErrInterrupted, errors.Join(losses...))
	}
	if open > 0 {
		if errors.Is(err, context.Canceled) {
			err = errors.Join(losses...) // drop the error caused by the cancel above
		}
		err = errors.Join(fmt.Errorf("%w: %d jobs, %v after the interruption", ErrUnanswered, open, max(0, r.o.Drain)), err)
	}
	wait, stop := context.WithTimeout(context.Background(), settleGrace)
	defer stop()
	err = errors.Join(err, r.settleAll(wait))
	if r.o.FindsAll != nil && onlyUnproven(err) && r.o.FindsAll() {
		err = r.reinstate(losses)
	} else {
		err = errors.Join(err, r.revoke(losses)) // do this last, or a late acknowledgment could overwrite a recorded loss
	}
	r.outcomes.stop()
	open = r.made - len(r.free)
	if open > 0 {
		err = errors.Join(err, fmt.Errorf("the target reported no outcome for %d jobs", open))
	}
	return err
}
