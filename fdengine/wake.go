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

// A batch is full when it has at least minBatch calls and 1/batchShares of all active calls. With
// three shares, the callers, the network and the server can each work on one at the same time.
const (
	minBatch    = 32
	batchShares = 3
)

// The writer stops waiting for more calls once this many bytes are queued.
const (
	maxGatheredForReader  = 32 << 10  // applies while the reader runs callbacks
	maxGatheredForCallers = 128 << 10 // applies while woken callers have yet to run
)

// The writer waits for more calls for at most gatherTime, plus gatherPerCall for each queued call,
// which is about the cost of the write that batching saves. Any excess wait, up to maxGatherExcess,
// is deducted from the next waits, so that slow callers on several CPUs are not delayed.
const (
	gatherTime      = 200 * time.Microsecond
	gatherPerCall   = 15 * time.Microsecond
	maxGatherExcess = 10 * time.Millisecond
)

// runtime.Gosched has no time limit. If a yield takes more than slowYield times the writer's
// allowed wait, the writer stops yielding for yieldPause times that yield's duration, up to
// maxYieldPause.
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

// wake signals ready, the channel of c, if the caller of c is blocked in sleep. c may already have
// been reused, in which case its new caller gets a harmless stale signal.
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

// gatheringLocked reports whether the writer should wait for callers that are about to submit. If
// so, it schedules the sweeper to check the time limit of the wait.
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

// readerStuckLocked reports whether the reader has stayed at one reply since the writer's wait
// timed out. A queued call may then come from that reply's callback. Such a call could never
// receive its own reply, so it is better left unsent.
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

// allowanceLocked returns how many nanoseconds the writer may wait for more calls, given the length
// of the queue.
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

// chargeGatherLocked deducts the allowed wait for a batch of n calls from the time that the writer
// has waited. The excess, up to maxGatherExcess, shortens the next wait.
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

// yield lets other runnable goroutines submit before the next write. It serves goroutines that
// Engine.woken does not count, such as those woken by a completion. Call it without the lock.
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
