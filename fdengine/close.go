package fdengine

import (
	"context"

	"github.com/fdengine/fullduplex/carry"
)

// Report says how the commands that were unsettled when Shutdown began ended.
type Report struct {
	Answered      int
	NotSent       int
	MaybeExecuted int
}

// Shutdown rejects new commands and drains the accepted ones, reconnecting if necessary. If ctx is
// done first, it fails the rest as [Engine.Close] does and returns the context's error; completions
// may then run until [Engine.Done] is closed. Calls may be repeated and concurrent.
//
// Called from a callback with a ctx that cannot be canceled, it starts the drain and returns
// [ErrReentrant].
func (e *Engine) Shutdown(ctx context.Context) (Report, error) {
	var before [3]uint64
	e.change(func() {
		before = e.mu.out.fates
		e.stopAcceptingLocked()
	})
	if ctx.Done() == nil && e.inCallback() {
		return Report{}, ErrReentrant
	}
	var err error
	select {
	case <-e.done:
	case <-ctx.Done():
		select {
		case <-e.done:
		default:
			err = ctx.Err()
			_ = e.Close()
			e.change(e.failAllLocked)
		}
	}
	now := e.Stats()
	return Report{
		Answered:      int(now.Answered - before[carry.Answered]),
		NotSent:       int(now.NotSent - before[carry.NotSent]),
		MaybeExecuted: int(now.Maybe - before[carry.MaybeExecuted]),
	}, err
}

// Flush waits for a moment at which all that was accepted is settled, or until ctx ends; who keeps
// submitting may keep it waiting.
func (e *Engine) Flush(ctx context.Context) error {
	e.mu.Lock()
	if e.mu.drained == nil {
		e.mu.drained = make(chan struct{})
	}
	drained := e.mu.drained
	e.mu.Unlock()
	e.change(func() {}) // it may be so now
	return awaitUnless(ctx, drained, e.onReader)
}

// stopAcceptingLocked turns away who waits for room.
func (e *Engine) stopAcceptingLocked() {
	e.mu.stopping = true
	e.failUnsentLocked(e.closedClassLocked(), nil, func(c *call) bool { return !c.counted })
	e.acceptWaitingLocked()
}

// Close closes the connection and fails all pending commands with [ErrClosed], each with its own
// fate. They fail within 100 ms even if the connection blocks, except for a command that is blocked
// in one of its own methods. Close does not wait; use [Engine.Done] for that. Repeated calls are
// harmless.
func (e *Engine) Close() error {
	e.close(false)
	return nil
}

func (e *Engine) close(broken bool) {
	e.change(func() {
		if e.mu.closed {
			return
		}
		e.mu.closed, e.mu.broken = true, broken
		e.mu.closedAt = e.now()
		e.stopAcceptingLocked()
		e.sweepByLocked(e.mu.closedAt + int64(closeGrace))
		if s := e.mu.sess; s != nil && s.markDeadLocked(e.closedClassLocked()) {
			e.start(func() { _ = s.conn.Abort() })
		}
	})
	e.stopNow()
}

// fault stops the engine after a panic in its own code: nobody knows what it left half done.
func (e *Engine) fault(err error) {
	e.recordPanic(err)
	e.close(true)
}

// finish is the end of the engine goroutine, whatever ended it.
func (e *Engine) finish() {
	e.change(func() {
		e.mu.stopping, e.mu.closed = true, true
		e.failAllLocked()
		e.mu.exited = true
	})
	e.stopNow()
	close(e.exited)
}

// failAllLocked ends everything that is owed, by its fate. What is in flight is ended too when the
// reader or the writer is kept by code that is not ours; they find their calls decided then.
func (e *Engine) failAllLocked() {
	class := e.closedClassLocked()
	e.failUnsentLocked(class, nil, func(*call) bool { return true })
	if s := e.mu.sess; s != nil {
		s.eachInFlightLocked(func(c *call) { e.failInFlightLocked(c, class, nil) })
	} else {
		e.pruneLocked()
	}
}

// failUnsentLocked ends each call that which picks among those that are not on the wire: by its fate,
// or, if it waits for room, as if it had never come. Whoever takes it out of its list drops it.
func (e *Engine) failUnsentLocked(class, cause error, match func(*call) bool) {
	if cause = e.mu.outage.explain(cause); class == ErrUnavailable {
		cause = e.mu.outage.err
	}
	for _, calls := range [][]*call{e.mu.resend, e.mu.queue, e.mu.delayed, e.mu.bypassed, e.mu.waiting} {
		for _, c := range calls {
			if !match(c) || !c.state.CompareAndSwap(queued, deciding) {
				continue
			}
			if c.counted || !e.mu.stopping { // else nothing comes after it
				e.breakStreamLocked(c)
			}
			switch {
			case c.counted:
				e.mu.out.fail(c, withdrawn, c.fate(), class, cause)
			case c.done == nil:
				e.rejected.Add(1)
				e.mu.out.fail(c, withdrawn, carry.NotSent, class, cause)
			default:
				c.state.Store(withdrawn)
			}
			c.notifyWaiterLocked(notSent(class, cause))
		}
	}
}

// failInFlightLocked ends a call whose reply may still come; the reader drops that. False: it has an
// outcome.
func (e *Engine) failInFlightLocked(c *call, class, cause error) bool {
	if !c.state.CompareAndSwap(sent, deciding) {
		return false
	}
	c.sends.Add(1)
	e.mu.out.fail(c, orphaned, carry.MaybeExecuted, class, cause)
	return true
}
