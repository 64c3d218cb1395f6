package fdengine

import (
	"runtime"
	"time"
)

// Callers that were just woken are likely to submit again. The engine counts them, and the writer
// delays a small batch until they have run: the counted goroutines are runnable, and each leaves the
// count before it returns to user code. Callers that compute for long would then move in lockstep
// and leave the CPU idle during each round trip, so the delay has a time limit. Each submit checks
// it, and the sweeper does when there is none.
//
// call.parked pairs the two sides. Whoever clears it to wake a caller counts that caller, and a
// caller that finds it cleared subtracts itself. Additions reach Engine.woken once per read, so the
// count may be too low for a moment, which only allows an earlier write.

// A batch is full when it has minBatch calls and a share of all active ones. With three shares the
// callers, the network and the server can work at the same time.
const (
	minBatch    = 32
	batchShares = 3
)

// Queued bytes from which the writer does not wait.
const (
	maxGatheredForReader  = 32 << 10  // for the reader, which runs user code
	maxGatheredForCallers = 128 << 10 // for woken callers
)

// The writer waits for at most gatherTime, plus gatherPerCall for each queued call, which is about
// the cost of the write that the call saves. Time that it has already waited in excess counts
// against the next writes, up to maxGatherExcess, so that slow callers on several CPUs are not delayed.
const (
	gatherTime      = 200 * time.Microsecond
	gatherPerCall   = 15 * time.Microsecond
	maxGatherExcess = 10 * time.Millisecond
)

// A yield cannot be cut short. After one that took slowYield times its allowance, the writer does not
// yield for yieldPause times as long, but at most for maxYieldPause.
const (
	slowYield     = 4
	yieldPause    = 32
	maxYieldPause = 5 * time.Second
)

// sleep waits for a signal to c, unless c has its outcome. It returns false if gone is closed first.
func (e *Engine) sleep(c *call, canceled <-chan struct{}) (signalled bool) {
	signalled = true
	c.parked.Store(true)
	switch {
	case c.state.Load() >= settled:
	case canceled == nil:
		<-c.ready
	default:
		select {
		case <-c.ready:
		case <-canceled:
			signalled = false
		}
	}
	if !c.parked.Swap(false) && e.woken.Add(-1) == 0 {
		e.change(func() {}) // the writer may be due now
	}
	return signalled
}

// wake signals the caller of c if it sleeps. c may be in use again, which causes a stale signal.
func (o *outcomes) wake(c *call, ready chan struct{}) {
	if c.parked.Load() && c.parked.Swap(false) {
		o.woken++
		signal(ready)
	}
}

// batchFullLocked reports whether the queue holds enough calls for an efficient write.
func (e *Engine) batchFullLocked() bool {
	n := len(e.mu.queue)
	return n >= minBatch && n*batchShares >= e.mu.pending.calls+int(e.woken.Load())
}

// gatheringLocked reports whether the writer should wait for callers that are about to submit. If so,
// it schedules the sweeper to end the wait.
func (s *session) gatheringLocked() bool {
	if !s.expectsCallsLocked() {
		return false
	}
	now := s.e.now()
	if now-s.gatherFrom > s.e.allowanceLocked() && !s.readerStuckLocked() {
		return false
	}
	s.e.sweepByLocked(now + int64(tick))
	return true
}

// readerStuckLocked reports whether the reader has stayed at one reply since the writer's time ran
// out. The queued call may then come from that reply's callback. It could never get its own reply, so
// it is better left unsent.
func (s *session) readerStuckLocked() bool {
	if !s.waitsForReaderLocked() {
		return false
	}
	progress := s.reader.progress.Load()
	if s.overdueAt == 0 {
		s.overdueAt = progress
	}
	return progress == s.overdueAt
}

func (s *session) queuedBytesLocked() int { return s.e.mu.pending.bytes - s.inFlightLoad.bytes }

func (s *session) waitsForReaderLocked() bool {
	return s.deliveringSince > 0 && s.queuedBytesLocked() < maxGatheredForReader
}

// expectsCallsLocked reports whether the batch is small and more calls are likely to follow at once.
func (s *session) expectsCallsLocked() bool {
	e := s.e
	return s.waitsForReaderLocked() || s.queuedBytesLocked() < maxGatheredForCallers && e.woken.Load() > 0 && !e.batchFullLocked()
}

// allowanceLocked returns how many nanoseconds of waiting the queued calls are worth.
func (e *Engine) allowanceLocked() int64 {
	return int64(gatherTime) + int64(len(e.mu.queue))*int64(gatherPerCall)
}

// beginDeliveryLocked records that the reader starts to deliver the replies of one read.
func (s *session) beginDeliveryLocked() {
	s.deliveringSince, s.overdueAt = s.e.now(), 0
	if s.e.woken.Load() <= 0 { // otherwise the wait for the callers of an earlier read continues
		s.gatherFrom = s.deliveringSince
	}
}

// chargeGatherLocked deducts the allowance of a batch of n calls from the time that the writer has waited.
func (s *session) chargeGatherLocked(now int64, n int) {
	s.overdueAt = 0
	from := max(s.gatherFrom, now-int64(maxGatherExcess))
	s.gatherFrom = min(from+int64(gatherTime)+int64(n)*int64(gatherPerCall), now)
}

// worthYieldingLocked reports whether the writer should let other goroutines submit before it takes
// the next batch.
func (e *Engine) worthYieldingLocked() bool {
	s := e.mu.sess
	return !e.batchFullLocked() && (s == nil || !s.expectsCallsLocked()) // or its time is up
}

// yield lets runnable goroutines that the engine does not count, such as those that a completion
// woke, submit before the next write. The writer calls it with the lock released.
func (e *Engine) yield() {
	began := e.now()
	if began < e.yieldFrom {
		return
	}
	runtime.Gosched()
	now := e.now()
	if took := now - began; took > slowYield*int64(gatherTime) {
		e.mu.Lock()
		defer e.mu.Unlock()
		if took > slowYield*e.allowanceLocked() {
			e.yieldFrom = now + min(yieldPause*took, int64(maxYieldPause))
		}
	}
}
