package fdengine

import (
	"runtime"
	"time"
)

// Callers that were just woken are likely to submit again. The engine counts them, and the writer
// delays a small batch until they have run: the counted goroutines are runnable, and each subtracts
// itself before it returns to user code. Callers that compute for long would then move in lockstep
// and leave the CPU idle during each round trip, so the delay has a time limit. Each submission
// checks the limit, and the sweeper checks it if nothing is submitted.
//
// call.parked keeps the count balanced. The goroutine that clears the flag to wake a caller adds
// one, and a caller that finds the flag cleared subtracts one. Additions reach Engine.woken once
// per read, so the count may be too low for a moment, which only allows an earlier write.

// The writer stops waiting for more calls once the queue holds at least minBatch calls and at least
// 1/batchShares of the active calls (pending, or just answered and likely to be followed by
// another). A third lets three batches overlap: one each at the callers, the network and the
// server.
const (
	minBatch    = 32
	batchShares = 3
)

// The writer delays a small batch so that more calls can join it, but only until this many bytes
// are queued. The limit depends on what the writer is waiting for.
const (
	maxGatheredForReader  = 32 << 10  // waiting for the reader to finish delivering replies
	maxGatheredForCallers = 128 << 10 // waiting for callers that just got a reply to run
)

// These constants limit how long the writer delays a batch so that more calls can join it. The
// limit is gatherTime plus gatherPerCall for each queued call, which is about what batching saves
// in writes. If a wait overruns, the excess, up to maxGatherExcess, is deducted from later waits,
// so that batching does not hold up slow callers that could run in parallel.
const (
	gatherTime      = 200 * time.Microsecond
	gatherPerCall   = 15 * time.Microsecond
	maxGatherExcess = 10 * time.Millisecond
)

// The writer calls runtime.Gosched to let a small batch grow, but that can take arbitrarily long. A
// yield counts as slow if it exceeds slowYield times the allowed batching delay. After a slow yield
// of duration d, the writer does not yield again for min(yieldPause*d, maxYieldPause).
const (
	slowYield     = 4
	yieldPause    = 32
	maxYieldPause = 5 * time.Second
)

// sleep blocks the caller of c until c.ready is signaled, unless c already has its outcome. It
// returns false if canceled is closed first.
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
		e.change(func() {}) // the last woken caller has run, so the writer may proceed
	}
	return signalled
}

// wake wakes the goroutine that waits for c, if it is blocked in Engine.sleep. ready is the value
// of c.ready, passed separately because c may already have been reused. In that case the new caller
// gets a harmless spurious wakeup.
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

// gatheringLocked reports whether the writer should delay the next batch because more calls are
// about to be submitted. If so, it sets a timer, so that the delay ends even if none arrives.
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

// readerStuckLocked reports whether the reader seems blocked in a callback: it has made no progress
// since the writer's wait for more calls timed out. The writer then keeps waiting. A queued call
// may come from that callback, and is better left unsent, as the reader could never read its reply.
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

// expectsCallsLocked reports whether the next batch is small and more calls are likely to be
// submitted immediately.
func (s *session) expectsCallsLocked() bool {
	e := s.e
	return s.waitsForReaderLocked() || s.queuedBytesLocked() < maxGatheredForCallers && e.woken.Load() > 0 && !e.batchFullLocked()
}

// allowanceLocked returns how many nanoseconds the writer may delay a batch so that more calls can
// join it. The longer the queue, the longer the allowed delay.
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

// chargeGatherLocked restarts the clock that limits the writer's wait for more calls, as a batch of
// n calls is written. If the writer waited longer than that batch allowed, the excess, up to
// maxGatherExcess, counts against the next wait.
func (s *session) chargeGatherLocked(now int64, n int) {
	s.overdueAt = 0
	from := max(s.gatherFrom, now-int64(maxGatherExcess))
	s.gatherFrom = min(from+int64(gatherTime)+int64(n)*int64(gatherPerCall), now)
}

// worthYieldingLocked reports whether the writer should let other goroutines submit before it takes
// the next batch.
func (e *Engine) worthYieldingLocked() bool {
	s := e.mu.sess
	// If calls are still expected, the writer's wait has timed out, so it must not yield.
	return !e.batchFullLocked() && (s == nil || !s.expectsCallsLocked())
}

// yield calls runtime.Gosched, so that runnable goroutines can add their commands to the next
// batch. This helps those that the writer does not know to wait for, such as goroutines woken by a
// completion callback. It does nothing if a recent yield was slow. Call it without the lock.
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
