package fdengine

import "time"

// A goroutine that submits without pause would get a write for every few commands. While replies are
// outstanding the server has work, so the writer holds such a batch, within these limits.
const (
	holdFrom     = 128      // consecutive calls of Submit that make a busy submitter
	maxHeldCalls = 1024     // a batch of this many commands is not held,
	maxHeldBytes = 64 << 10 // nor is one of this size
	// inFlightPerHeld is how many commands must be in flight for each held one. A submitter that limits
	// its own outstanding commands would otherwise have most of them in the queue.
	inFlightPerHeld = 4
	// maxHoldTime counts from the previous write. In an idle process the timer may fire up to a
	// millisecond late.
	maxHoldTime = 500 * time.Microsecond
)

// hold is the state of that rule. The engine's lock guards it.
type hold struct {
	// streak counts the calls that may be held, since the last other call, the last time that
	// nothing was pending, and the last hold that gained little. They are the newest in the queue.
	streak int
	// replied is set if a reply has arrived since nothing was pending. Until then the burst is shorter
	// than a round trip.
	replied bool
	armed   bool // Engine.holdTimer is running
}

// holdsLocked reports whether the queued calls should wait for the outstanding replies. If so, it
// makes sure that a timer ends the wait.
func (s *session) holdsLocked() bool {
	e := s.e
	h, n := &e.mu.hold, len(e.mu.queue)
	switch {
	case h.streak < max(holdFrom, n), !h.replied, s.inFlightLoad.calls <= inFlightPerHeld*n:
		return false
	case n >= min(maxHeldCalls, e.opt.Window/4), s.queuedBytesLocked() >= min(maxHeldBytes, e.opt.WindowBytes/4):
		return false
	case e.mu.stopping, e.mu.drained != nil, e.mu.requeued > 0, len(e.mu.waiting) > 0:
		return false
	case h.armed:
		return true
	}
	if left := maxHoldTime - time.Duration(e.now()-s.takenAt); left > 0 {
		h.armed = true
		e.holdTimer.Reset(left)
	} else if n < minBatch { // the submitter is slow, or it waits for its replies
		h.streak = 0
	}
	return h.armed
}

// endHold lets the writer take the queued calls, because a caller is about to wait for them.
func (e *Engine) endHold() { e.change(func() { e.mu.hold.streak = 0 }) }
