package batcher

import (
	"runtime"
	"time"
)

// Callers that a finished batch has woken usually add their next job at once. A batch has a fixed
// cost on the server, so a new one waits for those callers. They are runnable, and each is counted
// off before it returns to user code, so the wait needs no timer.

// maxGather is the age of a batch from which the next Add ends its wait. Callers that compute for
// long would otherwise move in lockstep, and leave the CPU idle during each round trip.
const maxGather = 200 * time.Microsecond

// Gather lets runnable callers add their jobs to b. Call it just before Seal.
func (b *Batch) Gather() {
	if gathered := b.queue.beginGather(b); gathered != nil {
		<-gathered
	} else {
		runtime.Gosched()
	}
}

// beginGather returns a channel that is closed when b should stop waiting, or nil if it should not wait.
func (q *Queue) beginGather(b *Batch) <-chan struct{} {
	q.mu.Lock()
	defer q.mu.Unlock()
	if !q.expectsJobsLocked(b) {
		return nil
	}
	q.mu.gathering, q.mu.gathered = b, make(chan struct{})
	return q.mu.gathered
}

func (q *Queue) expectsJobsLocked(b *Batch) bool {
	return q.woken.Load() > 0 && q.mu.open == b && time.Since(b.Created) < maxGather
}

// checkGatherLocked ends the wait of the gathering batch if that is no longer useful.
func (q *Queue) checkGatherLocked() {
	if b := q.mu.gathering; b != nil && !q.expectsJobsLocked(b) {
		q.mu.gathering = nil
		close(q.mu.gathered)
	}
}

// resumed counts off a woken caller.
func (q *Queue) resumed() {
	if q.woken.Add(-1) == 0 {
		q.mu.Lock()
		defer q.mu.Unlock()
		q.checkGatherLocked()
	}
}
