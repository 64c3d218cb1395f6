package fdengine

// Callers that were just woken are likely to submit again. The engine counts them, and the writer
// delays a small batch until they have run. It needs no timer for that: the counted goroutines are
// runnable, and each leaves the count before it returns to user code.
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
	worthWriting = 32 << 10  // for the reader, which runs user code
	maxGathered  = 128 << 10 // for woken callers
)

// sleep waits for a signal to c, unless c has its outcome. It returns false if gone is closed first.
func (e *Engine) sleep(c *call, gone <-chan struct{}) (signalled bool) {
	signalled = true
	c.parked.Store(true)
	switch {
	case c.state.Load() >= settled:
	case gone == nil:
		<-c.ready
	default:
		select {
		case <-c.ready:
		case <-gone:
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
	return n >= minBatch && n*batchShares >= e.mu.held.calls+int(e.woken.Load())
}

// gatheringLocked reports whether the writer should wait for callers that are about to submit.
func (s *session) gatheringLocked() bool {
	e := s.e
	queued := e.mu.held.bytes - s.flying.bytes
	return s.handsOut > 0 && queued < worthWriting ||
		queued < maxGathered && e.woken.Load() > 0 && !e.batchFullLocked()
}
