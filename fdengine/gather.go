package fdengine

import "time"

// Callers that were just woken are likely to submit again. The engine counts them, and the writer
// delays a small batch until they have run: the counted goroutines are runnable, and each subtracts
// itself before it returns to user code. Callers that compute for long would then move in lockstep
// and leave the CPU idle during each round trip, so the delay has a time limit. Submissions
// check the limit, and the sweeper checks it if nothing is submitted.
//
// call.parked keeps the count balanced. The goroutine that clears the flag to wake a caller adds
// one, and a caller that finds the flag cleared subtracts one. Additions reach Engine.woken once
// per read, so the count may be too low for a moment, which only allows an earlier write.

// The writer delays a small batch so that more calls can join it. A batch is large enough once it
// has minBatch calls and a third (1/batchShares) of all calls in progress. Three batches can then
// overlap: one being submitted, one on the network and one at the server.
const (
	minBatch    = 32
	batchShares = 3
)

// Callers that get a reply often submit another command at once, so the writer delays a small batch
// to include those commands. It waits first for the reader to hand out the replies, and then for
// the callers that got them to run. Each wait ends early once enough bytes are queued.
const (
	maxGatheredForReader  = 32 << 10  // bytes that end the wait for the reader
	maxGatheredForCallers = 128 << 10 // bytes that end the wait for the callers
)

// The writer may delay a batch so that more calls can join it. It aims to wait at most gatherTime
// plus gatherPerCall for each queued call: 700 microseconds for 10 calls. The limit is checked on
// submission, so slow callers make it wait longer. It then skips later delays until it has
// made up for that time, or for maxGatherExcess.
const (
	gatherTime      = 200 * time.Microsecond
	gatherPerCall   = 50 * time.Microsecond
	maxGatherExcess = 500 * time.Microsecond
)

// sleep blocks until the engine signals c.ready. It returns false if the caller's context is done
// first; canceled is that context's Done channel. It returns at once if c has already finished.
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

	e.resumed(c)
	return signalled
}

// resumed ends the sleep of c's caller.
func (e *Engine) resumed(c *call) {
	if (!c.parked.Load() || !c.parked.Swap(false)) && e.woken.Add(-1) == 0 {
		e.change(func() {}) // the last woken caller has run, so the writer may proceed
	}
}

// wake wakes the goroutine that is waiting for c in Engine.sleep, if there is one. ready must be a
// copy of the field c.ready, taken before c was marked as finished, because a finished call may be
// reused at once.
func (o *outcomes) wake(c *call, ready chan struct{}) {
	// If c has been reused, its new caller gets a harmless spurious signal.
	if c.parked.Load() && c.parked.Swap(false) {
		o.woken++
		signal(ready)
	}
}

// queuedLocked returns how many commands wait for the writer. A run counts as its commands.
func (e *Engine) queuedLocked() int {
	n := e.mu.pending.calls - len(e.mu.delayed)
	if s := e.mu.sess; s != nil {
		n -= s.inFlightLoad.calls
	}
	return n
}

// batchFullLocked reports whether the queue holds enough calls for an efficient write.
func (e *Engine) batchFullLocked() bool {
	n := e.queuedLocked()
	// A caller that just got its reply counts as a call in progress: it is likely to submit again.
	return n >= minBatch && n*batchShares >= e.mu.pending.calls+int(e.woken.Load())
}

// gatheringLocked reports whether the writer should delay the next batch because callers are just
// getting their replies, and are likely to submit again. If so, it sets a timer, so that the delay
// ends even if no command is submitted.
func (s *session) gatheringLocked() bool {
	s.gathering = false
	if !s.expectsCallsLocked() {
		return false
	}

	now := s.e.now()
	if now-s.gatherFrom > s.e.allowanceLocked() && !s.readerStuckLocked() {
		return false
	}

	s.e.sweepByLocked(now + int64(tick))
	s.gathering = true
	return true
}

// keepsGatheringLocked reports whether the submission that has just been queued may leave the writer
// asleep without reading the clock. The first checkEvery calls of a batch all check the time limit, so
// that a few slow callers cannot exceed it. After those, only every checkEvery-th call does.
func (e *Engine) keepsGatheringLocked() bool {
	const checkEvery = 8
	n := len(e.mu.queue)
	s := e.mu.sess
	return n > checkEvery && n%checkEvery != 0 && s != nil && s.gathering && s.expectsCallsLocked()
}

// readerStuckLocked reports whether the reader seems to be blocked in a user callback. The writer
// then sends nothing. If the callback itself called Do, that command will fail as a deadlock, and
// NotSent is a more useful result than MaybeExecuted.
func (s *session) readerStuckLocked() bool {
	if !s.waitsForReaderLocked() {
		return false
	}

	// The first check after the writer's delay runs out takes a snapshot. The reader counts as
	// stuck until it moves past that snapshot.
	progress := s.reader.progress.Load()
	if s.readerMark == 0 {
		s.readerMark = progress
	}
	return progress == s.readerMark
}

func (s *session) queuedBytesLocked() int { return s.e.mu.pending.bytes - s.inFlightLoad.bytes }

func (s *session) waitsForReaderLocked() bool {
	return s.deliveringSince > 0 && s.queuedBytesLocked() < maxGatheredForReader
}

// expectsCallsLocked reports whether delaying the next write is likely to gain a larger batch. That
// is so while callers are getting their replies, since they tend to submit again at once, unless
// the queue already holds enough for an efficient write.
func (s *session) expectsCallsLocked() bool {
	e := s.e
	return s.waitsForReaderLocked() || s.queuedBytesLocked() < maxGatheredForCallers && e.woken.Load() > 0 && !e.batchFullLocked()
}

// allowanceLocked returns how many nanoseconds the writer may delay a batch so that more calls can
// join it. Each queued call adds to the allowance, because a growing queue shows that waiting is
// saving writes.
func (e *Engine) allowanceLocked() int64 {
	// Each call earns roughly the time that a separate write costs the client and the server.
	return int64(gatherTime) + int64(e.queuedLocked())*int64(gatherPerCall)
}

// beginDeliveryLocked notes the time at which the reader starts to hand replies to their callers.
// Until it is done, the writer delays small batches so that the callers' next commands can join.
// The time also serves to detect a callback that blocks the reader.
func (s *session) beginDeliveryLocked() {
	s.deliveringSince = s.e.now()
	s.readerMark = 0
	if s.e.woken.Load() <= 0 { // otherwise the wait for the callers of an earlier read continues
		s.gatherFrom = s.deliveringSince
	}
}

// chargeGatherLocked accounts for the time that the writer spent gathering a batch of n calls, that
// is, waiting for more calls to join it. Each batch has a time allowance for that (see
// Engine.allowanceLocked). Any time beyond it is charged to the next batch, which waits less.
func (s *session) chargeGatherLocked(now int64, n int) {
	s.readerMark = 0
	// Leaving gatherFrom in the past shortens the next delay. Otherwise slow callers, which could
	// run in parallel, would be held up by every batch.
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
