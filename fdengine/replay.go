package fdengine

import (
	"context"
	"slices"

	"github.com/fdengine/fullduplex/carry"
)

// takeBack decides what becomes of each call that the session left without an answer, oldest first.
// Those that may go again are the head of the queue: first what was refused here, then what was in
// flight. The writer and the reader have ended. lost: something is owed, or something that had left
// was not answered.
func (e *Engine) takeBack(s *session, w *writer, r *reader) (why reason, lost bool) {
	e.change(func() {
		switch why = s.ending; {
		case why == reasonRetire || s.cause == errNoRest:
			why = reasonRetire
			e.mu.count.Retired++
		case s.dead || r.w > r.r: // it died, or said something nobody asked for
			why = reasonCut
			e.mu.count.Cuts++
		}
		if s.cause != nil && why >= reasonRetire {
			e.mu.lost = loss{s.cause, e.now()}
		}
		repeated := 0
		tail := slices.Concat(append([][]*call{r.calls[r.next:]}, s.inFlight...)...)
		now, gone := e.now(), load{}
		for i, c := range tail {
			part := c.sentAfter(w.acceptedOf(c, len(tail)-i))
			if i == 0 && r.refusedPreamble(c) {
				part = carry.Whole
			}
			lost = lost || part != carry.None
			size := c.size() // once it has its outcome it is not ours
			if !e.carryLocked(c, part, now) {
				gone.calls++
				gone.bytes += size
				continue
			}
			e.mu.resend = append(e.mu.resend, c)
			if part != carry.None {
				repeated++
			}
		}
		if s.trial > 0 && len(tail) > 1 { // their replies may be too much together: see widenLocked
			e.mu.bears, e.mu.cautious = len(tail)/2, 32
		}
		if lost {
			s.conn.MarkBroken()
		}
		e.mu.suspicious = lost || e.mu.suspicious && s.good == 0
		e.mu.count.Replays += uint64(repeated)
		e.mu.sess = nil
		e.mu.held.sub(gone)
		e.comeBackLocked(0, e.mu.resend...)
		e.mu.resend = nil
		e.letInLocked()
		if repeated > 0 {
			s.tellLocked(Event{Kind: EventRetried, Commands: repeated})
		}
		s.tellLocked(Event{Kind: EventSessionEnd, Reason: why.String(), Err: s.cause})
		lost = lost || len(e.mu.queue) > 0
	})
	return why, lost
}

// carryLocked says whether c may go again; else it has its outcome, or its caller has left.
func (e *Engine) carryLocked(c *call, part carry.Sent, now int64) bool {
	d := carry.Decide(carry.Call{
		Class: c.spec.Class, Budget: int(c.spec.Budget), Charged: int(c.charged), Maybe: c.maybe,
		Sent: part, Expired: c.settleBy != 0 && c.settleBy <= now,
	})
	alone := part != carry.None && c.onLastSend()
	c.charged, c.maybe = int32(d.Charged), d.Maybe
	if part == carry.Whole {
		c.sends.Add(1)
	}
	if d.Next == carry.Again && (c.section == nil || !c.section.broken) && c.state.CompareAndSwap(sent, queued) {
		return true
	}
	mine := c.state.CompareAndSwap(sent, deciding)
	if mine || d.Maybe { // else its caller withdrew it unsent
		e.breaksLocked(c)
	}
	if !mine {
		return false
	}
	var class, cause error = nil, e.mu.sess.cause
	switch {
	case e.mu.closed:
		class = e.closedClassLocked()
	case d.Next == carry.FailExpired:
		class, cause = ErrTimeout, context.DeadlineExceeded
	case d.Next == carry.FailBudget && alone:
		class = ErrPoisoned
	case d.Next == carry.FailBudget:
		class = ErrBudget
	case d.Next == carry.Again:
		class = ErrStreamBroken
	}
	e.mu.out.fail(c, settled, c.fate(), class, cause)
	return false
}
