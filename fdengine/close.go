package fdengine

import (
	"context"

	"github.com/fdengine/fullduplex/carry"
)

// Report counts the commands that completed during a call of Shutdown, by their [Fate].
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

// Flush waits until the engine has no pending commands or ctx is done. Concurrent submissions may
// prolong the wait indefinitely.
func (e *Engine) Flush(ctx context.Context) error {
	e.mu.Lock()
	if e.mu.drained == nil {
		e.mu.drained = make(chan struct{})
	}
	drained := e.mu.drained
	e.mu.Unlock()
	e.change(func() {}) // closes drained if no call is pending
	return awaitUnless(ctx, drained, e.onReader)
}

// stopAcceptingLocked makes the engine reject new calls, and fails those that wait to be accepted.
func (e *Engine) stopAcceptingLocked() {
	e.mu.stopping = true
	e.failUnsentLocked(e.closedClassLocked(), nil, func(c *call) bool { return !c.counted })
	e.acceptWaitingLocked()
}

// Close closes the connection and fails all pending commands with [ErrClosed]. [FateOf] reports for
// each whether it may have been executed. The commands fail within 100 ms even if the connection
// blocks; only a command that is blocked in one of its own methods takes longer. Close does not
// wait; use [Engine.Done] for that. Repeated calls are harmless.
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

// fault closes the engine after a panic in its own code, which may have left its state
// inconsistent.
func (e *Engine) fault(err error) {
	e.recordPanic(err)
	e.close(true)
}

// finish closes the engine and fails all remaining calls. It runs when the main loop exits, for any
// reason.
func (e *Engine) finish() {
	e.change(func() {
		e.mu.stopping, e.mu.closed = true, true
		e.failAllLocked()
		e.mu.exited = true
	})
	e.stopNow()
	close(e.exited)
}

// failAllLocked fails all pending calls of a closed engine. It also fails the calls in flight,
// rather than leave them to the reader and the writer, which may be blocked in user code. Those
// goroutines later find the calls already finished.
func (e *Engine) failAllLocked() {
	class := e.closedClassLocked()
	e.failUnsentLocked(class, nil, func(*call) bool { return true })
	if s := e.mu.sess; s != nil {
		s.eachInFlightLocked(func(c *call) { e.failInFlightLocked(c, class, nil) })
	} else {
		e.pruneLocked()
	}
}

// failUnsentLocked fails every call that is waiting to be sent and satisfies match, and marks its
// Stream, if any, as broken. The fate is NotSent unless an earlier send of the call may have run.
// The failed calls stay in their lists until they are dequeued or pruned.
func (e *Engine) failUnsentLocked(class, cause error, match func(*call) bool) {
	if cause = e.mu.outage.explain(cause); class == ErrUnavailable {
		cause = e.mu.outage.err
	}
	for _, calls := range [][]*call{e.mu.resend, e.mu.queue, e.mu.delayed, e.mu.bypassed, e.mu.waiting} {
		for _, c := range calls {
			if !match(c) || !c.state.CompareAndSwap(queued, deciding) {
				continue
			}
			if c.counted || !e.mu.stopping { // a shutdown accepts no later call anyway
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

// failInFlightLocked fails c, a call in flight, as MaybeExecuted. The reader discards its reply if
// one arrives. It returns false, and does nothing, if c is no longer in state sent.
func (e *Engine) failInFlightLocked(c *call, class, cause error) bool {
	if !c.state.CompareAndSwap(sent, deciding) {
		return false
	}
	c.sends.Add(1)
	e.mu.out.fail(c, orphaned, carry.MaybeExecuted, class, cause)
	return true
}
