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
	held := &e.mu.held
	return held.calls < e.opt.Window+e.opt.Queue &&
		(held.calls == 0 || held.bytes+c.size() <= e.opt.WindowBytes+e.opt.QueueBytes)
}

// tellableLocked says whether the completion of c may join those that were not told yet. They have
// a limit of their own, so that one that blocks does not let them pile up; who waits for a reply is
// not held up by them.
func (e *Engine) tellableLocked(c *call) bool {
	return c.done == nil || len(e.mu.out.told) < e.opt.Window+e.opt.Queue
}

// letInLocked accepts those who wait for room, in their order, as far as there is some. Whoever
// makes room calls it. A Submit that must wait until completions have been told is passed by: one
// of them may be waiting for the Do behind it.
func (e *Engine) letInLocked() {
	if len(e.mu.passed) > 0 && e.tellableLocked(e.mu.passed[0]) {
		e.mu.waiting, e.mu.passed = append(e.mu.passed, e.mu.waiting...), nil
	}
	for len(e.mu.waiting) > 0 {
		c := e.mu.waiting[0]
		if c.state.Load() == queued { // else its caller left
			if !e.fitsLocked(c) {
				break
			}
			if e.tellableLocked(c) {
				e.acceptLocked(c)
			} else {
				e.mu.passed = append(e.mu.passed, c)
				c.alertLocked()
			}
		}
		e.mu.waiting[0] = nil
		e.mu.waiting = e.mu.waiting[1:]
	}
	if len(e.mu.waiting) == 0 {
		e.mu.waiting = nil
	}
	if e.mu.stopping && e.mu.held.calls == 0 {
		e.stopNow() // a Shutdown has nothing left to wait for
	}
}

// acceptLocked puts c at the end of the queue.
func (e *Engine) acceptLocked(c *call) {
	if c.counted = c.done != (pinged{}); c.counted {
		e.mu.count.Accepted++
	}
	e.mu.held.add(c)
	e.mu.queue = append(e.mu.queue, c)
	c.answerEntryLocked(nil)
}

// entry is where a Submit waits for room. Both channels have capacity 1.
type entry struct {
	result chan error
	alert  chan struct{} // the wait may be a deadlock; may be left over from an earlier use
}

// answerEntryLocked tells the submitter of c who waits for room, if there is one, whether it has
// found some.
func (c *call) answerEntryLocked(err error) {
	if c.details != nil && c.entry != nil {
		c.entry.result <- err
		c.entry = nil
	}
}

// awaitRoom waits until c, a Submit's, was let in by others. An error: it was not, and is not going
// to be. c may be answered and in use again by then, so its submitter waits at a channel of his
// own.
func (e *Engine) awaitRoom(ctx context.Context, c *call, at *entry) error {
	defer e.entries.Put(at)
	var self *teller
	defer func() { self.waitFor(nil) }()
	var left error
	for left == nil {
		select {
		case err := <-at.result:
			return err
		case <-ctx.Done():
			left = notSent(nil, ctx.Err())
		case <-at.alert:
			if self = currentTeller(); e.blocksReader() || self != nil && e.backlogged() && !self.waitFor(e.teller) {
				left = notSent(ErrQueueFull, ErrReentrant)
			}
		}
	}
	e.change(func() {
		if len(at.result) == 0 { // else it has found room, or was turned away, meanwhile
			c.state.Store(withdrawn)
			c.answerEntryLocked(left)
			e.letInLocked() // a smaller one behind it may fit
		}
	})
	return <-at.result
}

// backlogged reports whether Submit has to wait until pending completions have run.
func (e *Engine) backlogged() bool {
	e.mu.Lock()
	defer e.mu.Unlock()
	return len(e.mu.out.told) >= e.opt.Window+e.opt.Queue
}
