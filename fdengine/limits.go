package fdengine

import "context"

// load counts commands and the bytes of their requests.
type load struct{ calls, bytes int }

func (l *load) add(c *call) {
	l.calls++
	l.bytes += c.size()
}

func (l *load) sub(other load) {
	l.calls -= other.calls
	l.bytes -= other.bytes
}

// fitsLocked reports whether the window and queue limits have room for c. A request over the byte
// limit fits only when no other call is pending.
func (e *Engine) fitsLocked(c *call) bool {
	pending := &e.mu.pending
	return pending.calls < e.opt.Window+e.opt.Queue &&
		(pending.calls == 0 || pending.bytes+c.size() <= e.opt.WindowBytes+e.opt.QueueBytes)
}

// backlogAllowsLocked reports whether the backlog of completions that have yet to run is short
// enough to accept c. The backlog has its own limit, so that it cannot grow without bound behind a
// blocked completion. Synchronous calls have no completion and are always allowed.
func (e *Engine) backlogAllowsLocked(c *call) bool {
	return c.done == nil || len(e.mu.out.notices) < e.opt.Window+e.opt.Queue
}

// acceptWaitingLocked accepts waiting calls in FIFO order while they fit. Call it after freeing
// capacity. A Submit that is blocked by the completion backlog moves to the bypassed list, because
// a completion may itself be waiting for a Do that is behind that Submit.
func (e *Engine) acceptWaitingLocked() {
	if len(e.mu.bypassed) > 0 && e.backlogAllowsLocked(e.mu.bypassed[0]) {
		e.mu.waiting, e.mu.bypassed = append(e.mu.bypassed, e.mu.waiting...), nil
	}
	for len(e.mu.waiting) > 0 {
		c := e.mu.waiting[0]
		if c.state.Load() == queued { // skip canceled calls
			if !e.fitsLocked(c) {
				break
			}
			if e.backlogAllowsLocked(c) {
				e.acceptLocked(c)
			} else {
				e.mu.bypassed = append(e.mu.bypassed, c)
				c.alertLocked()
			}
		}
		e.mu.waiting[0] = nil
		e.mu.waiting = e.mu.waiting[1:]
	}
	if len(e.mu.waiting) == 0 {
		e.mu.waiting = nil
	}
	if e.mu.stopping && e.mu.pending.calls == 0 {
		e.stopNow() // a Shutdown has nothing left to wait for
	}
}

// acceptLocked appends c to the queue, counts it as pending and unblocks its Submit, if any.
func (e *Engine) acceptLocked(c *call) {
	if c.counted = c.done != (pingCompletion{}); c.counted {
		e.mu.count.Accepted++
	}
	e.mu.pending.add(c)
	e.mu.queue = append(e.mu.queue, c)
	c.notifyWaiterLocked(nil)
}

// waiter holds the channels that a blocked Submit waits on. Both have capacity 1.
type waiter struct {
	result chan error    // receives nil when the call is accepted, or the rejection
	alert  chan struct{} // asks the submitter to check for a deadlock; the signal may be stale
}

// notifyWaiterLocked unblocks the Submit that waits for c to be accepted, if there is one. err is
// nil if c was accepted.
func (c *call) notifyWaiterLocked(err error) {
	if c.details != nil && c.waiter != nil {
		c.waiter.result <- err
		c.waiter = nil
	}
}

// awaitRoom blocks a Submit until another goroutine accepts its call c. An error means that c was
// not accepted and never will be. It waits on w rather than on c, because an accepted call may be
// completed and reused before the submitter wakes.
func (e *Engine) awaitRoom(ctx context.Context, c *call, w *waiter) error {
	defer e.waiters.Put(w)
	var self *dispatcher
	defer func() { self.waitFor(nil) }()
	var failure error
	for failure == nil {
		select {
		case err := <-w.result:
			return err
		case <-ctx.Done():
			failure = notSent(nil, ctx.Err())
		case <-w.alert:
			if self = currentDispatcher(); e.blocksReader() || self != nil && e.backlogged() && !self.waitFor(e.dispatcher) {
				failure = notSent(ErrQueueFull, ErrReentrant)
			}
		}
	}
	e.change(func() {
		if len(w.result) == 0 { // c has been neither accepted nor rejected meanwhile
			c.state.Store(withdrawn)
			c.notifyWaiterLocked(failure)
			e.acceptWaitingLocked() // a smaller call behind c may fit
		}
	})
	return <-w.result
}

// backlogged reports whether Submit has to wait until pending completions have run.
func (e *Engine) backlogged() bool {
	e.mu.Lock()
	defer e.mu.Unlock()
	return len(e.mu.out.notices) >= e.opt.Window+e.opt.Queue
}
