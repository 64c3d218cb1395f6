package fdengine

import (
	"slices"
	"time"

	"github.com/fdengine/fullduplex/carry"
)

// maxRetryAfter bounds what a server may say in Verdict.After: a command that waits holds its room.
const maxRetryAfter = time.Minute

// refusedFrame locates a refusal within a reply: its index among the frames, and its bytes.
type refusedFrame struct{ index, from, to int }

// judgeRefusals returns the Protocol's verdict on the first refusal in the reply to c. partly reports
// that another request of c may have run, so that the verdict does not hold for the whole command. A
// Verdicter decides that itself.
func (r *reader) judgeRefusals(c *call, frames []byte) (v Verdict, partly bool) {
	r.boundary = "Verdict"
	first := r.refusals[0]
	v = r.proto.Verdict(frames[first.from:first.to], c.maybe)
	if c.spec.Frames > 1 && !c.hasVerdicter {
		from := c.prefixFrames() // the first frame whose request may have an effect
		if int(c.spec.Preamble) == c.size()-1 && !r.refusedPreamble(c) {
			from = int(c.spec.Frames) - 1
		}
		notRun := 0
		for i, f := range r.refusals {
			each := v
			if i > 0 {
				each = r.proto.Verdict(frames[f.from:f.to], c.maybe)
				if each.Conn > v.Conn {
					v.Conn, v.Err = each.Conn, each.Err
				}
			}
			if f.index >= from && each.Ran == RanNo {
				notRun++
			}
		}
		partly = from+notRun < int(c.spec.Frames)
	}
	r.boundary = ""
	return v, partly
}

// prefixFrames returns the number of reply frames that answer the prefix of a redirect.
func (c *call) prefixFrames() int {
	if c.details == nil {
		return 0
	}
	return int(c.prefix.frames)
}

// refusedPreamble reports whether the server refused the first request of c, the oldest call in
// flight. That voids its preamble: after a refused MULTI, the requests that follow run individually.
func (r *reader) refusedPreamble(c *call) bool {
	return slices.ContainsFunc(r.refusals, func(f refusedFrame) bool { return f.index == c.prefixFrames() })
}

// retry sends the refused c once more, as v says, if its class and its budget allow that and it was
// not refused for too long. False: the refusal is its answer, as it always is in a Stream.
func (r *reader) retry(c *call, v *Verdict) bool {
	e := r.s.e
	sent := carry.Whole
	if v.Ran == RanNo && !c.spec.Opaque {
		sent = carry.None // as good as that
	}
	d := carry.Decide(carry.Call{Class: c.spec.Class, Budget: int(c.spec.Budget), Charged: int(c.charged), Maybe: c.maybe, Sent: sent})
	now := e.now()
	if c.needDetails(); c.refusedAt == 0 {
		c.refusedAt = now
	}
	late := e.opt.MaxOutage > 0 && now-c.refusedAt >= int64(e.opt.MaxOutage)
	onNextConn := v.Then == RetryHere && v.Conn == Retire // lasts as long as an outage: see attemptFailed
	willRetry := c.stream == nil && d.Next == carry.Again && (onNextConn || !late) && (v.Then != Reroute || e.opt.Rerouter != nil)
	var to *Engine
	if v.Then == Reroute && e.opt.Rerouter != nil { // which learns from those too that do not go again
		r.boundary = "Reroute"
		to = e.opt.Rerouter.Reroute(v.Hint)
		r.boundary = ""
	}
	if to == e && (willRetry || !c.spec.Opaque) { // it has this role still, at another address
		onNextConn, v.Conn = true, Retire
	}
	if !willRetry {
		return false
	}
	r.current = nil
	c.sends.Add(1)
	c.charged, c.maybe = int32(d.Charged), d.Maybe
	pause := min(v.After, maxRetryAfter)
	if pause <= 0 {
		pause = e.opt.BackoffMin/2 + e.backoff.Pause(int(c.refusals)) // the server is there: not for long
		if e.opt.MaxOutage > 0 {
			pause = min(pause, e.opt.MaxOutage-time.Duration(now-c.refusedAt))
		}
	}
	if to != nil && to != e {
		r.move(c, v.Hint, to, pause)
		return true
	}
	e.change(func() {
		if onNextConn {
			e.mu.resend = append(e.mu.resend, c)
		} else {
			e.delayLocked(c, pause)
		}
		e.mu.count.Refusals++
		e.mu.pending.add(c) // endDelivery takes out all that were answered
		c.state.Store(queued)
		signal(c.ready) // its caller, who may leave it now
	})
	return true
}

// delayLocked keeps the refused c back for a pause.
func (e *Engine) delayLocked(c *call, pause time.Duration) {
	if len(e.mu.delayed) == 0 { // all wait for the time that the first one brings
		e.mu.delayedUntil = e.now() + int64(pause)
		e.sweepByLocked(min(e.mu.delayedUntil, e.now()+int64(pruneEvery)))
	}
	e.mu.delayed = append(e.mu.delayed, c)
	c.refusals = min(c.refusals+1, 4)
}

// requeueLocked puts calls before all that were submitted later: before at of those that came back
// already.
func (e *Engine) requeueLocked(at int, calls ...*call) {
	e.mu.queue = slices.Insert(e.mu.queue, at, calls...)
	e.mu.requeued += len(calls)
}

// move gives c to another engine. It is never in both, and no lock is held on the way; one that is
// closed does not take it. From the second move on it pauses there, since two servers may each name
// the other for a while.
func (r *reader) move(c *call, h Hint, to *Engine, pause time.Duration) {
	from := r.s.e
	from.change(func() { r.calls[r.next-1] = nil }) // Close must not find it here once it is there
	if !c.moved {
		pause = 0
	}
	c.moved = true
	c.setPrefix(h)
	clockOffset := int64(from.base.Sub(to.base))
	c.start += clockOffset
	c.refusedAt += clockOffset
	if c.deadline != 0 {
		c.deadline = max(c.deadline+clockOffset, 1)
	}
	if !to.adopt(c, pause) {
		r.out.fail(c, settled, c.fate(), ErrClosed, nil)
		return
	}
	from.change(func() { from.mu.count.Moved++ })
}

// adopt takes a call that another engine has let go of. It goes before all others here but those
// that came back earlier, and needs no room. False: the engine is closed.
func (e *Engine) adopt(c *call, pause time.Duration) (ok bool) {
	e.change(func() {
		if ok = !e.mu.closed; !ok {
			return
		}
		c.engine = e
		e.mu.count.Accepted++
		e.mu.pending.add(c)
		if pause > 0 {
			e.delayLocked(c, pause)
		} else {
			e.requeueLocked(e.mu.requeued, c)
		}
		e.watchDeadlineLocked(c)
		c.state.Store(queued)
		signal(c.ready)
		e.watchReaderLocked()
		e.failAtomicLocked()
	})
	return ok
}

// setPrefix puts before the request what the other server wants to hear first, in place of what an
// earlier one wanted.
func (c *call) setPrefix(h Hint) {
	c.request = append(slices.Clone(h.Prefix), c.request[c.prefix.bytes:]...)
	c.spec.Preamble += int32(len(h.Prefix)) - c.prefix.bytes
	c.spec.Frames += int32(h.Frames) - c.prefix.frames
	c.spec.Skip += int32(h.Frames) - c.prefix.frames
	c.prefix = redirectPrefix{int32(len(h.Prefix)), int32(h.Frames)}
}
