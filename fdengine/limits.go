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

// fitsLocked says whether there is room for c. A request over the limit in bytes enters alone.
func (e *Engine) fitsLocked(c *call) bool {
	pending := &e.mu.pending
	return pending.calls < e.opt.Window+e.opt.Queue &&
		(pending.calls == 0 || pending.bytes+c.size() <= e.opt.WindowBytes+e.opt.QueueBytes)
}

// backlogAllowsLocked says whether the completion of c may join those that were not told yet. They have
// a limit of their own, so that one that blocks does not let them pile up; who waits for a reply is
// not held up by them.
func (e *Engine) backlogAllowsLocked(c *call) bool {
	return c.done == nil || len(e.mu.out.notices) < e.opt.Window+e.opt.Queue
}

// acceptWaitingLocked accepts those who wait for room, in their order, as far as there is some. Whoever
// makes room calls it. A Submit that must wait until completions have been told is passed by: one
// of them may be waiting for the Do behind it.
func (e *Engine) acceptWaitingLocked() {
	if len(e.mu.bypassed) > 0 && e.backlogAllowsLocked(e.mu.bypassed[0]) {
		e.mu.waiting, e.mu.bypassed = append(e.mu.bypassed, e.mu.waiting...), nil
	}
	for len(e.mu.waiting) > 0 {
		c := e.mu.waiting[0]
		if c.state.Load() == queued { // else its caller left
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

// acceptLocked puts c at the end of the queue.
func (e *Engine) acceptLocked(c *call) {
	if c.counted = c.done != (pingCompletion{}); c.counted {
		e.mu.count.Accepted++
	}
	e.mu.pending.add(c)
	e.mu.queue = append(e.mu.queue, c)
	c.notifyWaiterLocked(nil)
}

// waiter is where a Submit waits for room. Both channels have capacity 1.
type waiter struct {
	result chan error
	alert  chan struct{} // the wait may be a deadlock; may be left over from an earlier use
}

// notifyWaiterLocked tells the submitter of c who waits for room, if there is one, whether it has
// found some.
func (c *call) notifyWaiterLocked(err error) {
	if c.details != nil && c.waiter != nil {
		c.waiter.result <- err
		c.waiter = nil
	}
}

// awaitRoom waits until c, a Submit's, was let in by others. An error: it was not, and is not going
// to be. c may be answered and in use again by then, so its submitter waits at a channel of his
// own.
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
		if len(w.result) == 0 { // else it has found room, or was turned away, meanwhile
			c.state.Store(withdrawn)
			c.notifyWaiterLocked(failure)
			e.acceptWaitingLocked() // a smaller one behind it may fit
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
