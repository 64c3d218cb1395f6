package batcher

import (
	"runtime"
	"time"
)

// When a batch finishes, the callers that waited for it usually add their next job at once. Each
// batch has a fixed cost on the server, so the next batch waits for those jobs. The wait needs no
// timer: Queue.woken counts those callers, and each is runnable and decrements it before returning
// to user code.

// maxGather is the age at which a batch stops waiting for the callers of finished batches to add
// their next jobs; Queue.Add checks the age. Without this limit, callers that compute for
// long between jobs would all wait for the same batch, and leave the CPU idle during each round
// trip.
const maxGather = 200 * time.Microsecond

// ageStride saves reading the clock for each job. A batch that has gathered twice that many jobs within maxGather
// has quick callers, so from then on it checks its age only once for that many.
const ageStride = 8

// loneStreak is how many awaited jobs in a row must find the queue empty before it is taken to have a
// single caller. Its batches then skip the yield, which wakes another thread, and in a busy process waits
// for a whole time slice. If the guess is wrong, one job is sent by itself.
const loneStreak = 4

// Gather briefly waits or yields, so that callers that are ready to run can add their jobs to b.
// Call it just before Seal. crowded says that the client is sending other batches too. That ends a
// single caller's streak, because batches that yield share their writes.
func (b *Batch) Gather(crowded bool) {
	gathered, ready := b.queue.beginGather(b, crowded)
	switch {
	case gathered != nil:
		<-gathered
	case !ready:
		runtime.Gosched()
	}
}

// countStreakLocked updates the streak before a job is added. awaited says that its caller waits for it.
func (q *Queue) countStreakLocked(awaited bool) {
	alone := q.jobsLocked() == 0 && q.woken.Load() == 0
	if awaited && alone {
		q.mu.streak = min(q.mu.streak+1, loneStreak)
	} else {
		q.mu.streak = 0
	}
}

// beginGather returns a channel that is closed when b should stop waiting for more jobs, or nil if
// it should not wait at all. ready says that a yield would gain nothing, because b is full or the queue seems
// to have a single caller.
func (q *Queue) beginGather(b *Batch, crowded bool) (gathered <-chan struct{}, ready bool) {
	q.mu.Lock()
	defer q.mu.Unlock()
	if crowded {
		q.mu.streak = 0
	}
	if !q.expectsJobsLocked(b) || b.gatheredEnough() {
		full := b.live > 0 && q.mu.open != b
		return nil, q.mu.streak == loneStreak || full && !crowded
	}
	q.mu.gathering, q.mu.gathered = b, make(chan struct{})
	return q.mu.gathered, false
}

func (q *Queue) expectsJobsLocked(b *Batch) bool {
	return q.woken.Load() > 0 && q.mu.open == b
}

func (b *Batch) gatheredEnough() bool { return time.Since(b.Created) >= maxGather }

// checkGatherLocked wakes the batch that is waiting in Gather if it expects no more jobs.
func (q *Queue) checkGatherLocked() {
	b := q.mu.gathering
	if b == nil {
		return
	}

	readsClock := b.live < 2*ageStride || b.live%ageStride == 0
	if !q.expectsJobsLocked(b) || readsClock && b.gatheredEnough() {
		q.mu.gathering = nil
		close(q.mu.gathered)
	}
}

// resumed records that a caller, woken by its finished batch, is returning from Ticket.Wait.
func (q *Queue) resumed() {
	if q.woken.Add(-1) == 0 {
		q.mu.Lock()
		defer q.mu.Unlock()
		q.checkGatherLocked()
	}
}
