package batcher

import (
	"math"
	"slices"
)

// Until its first batch is sealed, a sender may not have reached its server, so Limits.Words is a cautious
// guess. The jobs that exceed it go into an overflow: a batch that is attached to the full one, and shares
// its other limits. If the guess was wrong, Seal joins them again, and the server gets the same requests as
// without it. Otherwise the overflow becomes the next batch.

func (l *Limits) maxWords() int {
	if l.Words == nil {
		return math.MaxInt
	}
	return l.Words()
}

// overflowLocked starts the overflow of b.
func (q *Queue) overflowLocked(b *Batch) *Batch {
	b.overflow = q.newBatchLocked(b.maxJobs-len(b.jobs), b.maxBytes-b.size)
	return b.overflow
}

// detachLocked moves the overflow of b to the given position among the waiting batches, and reports
// whether b had one with jobs.
func (q *Queue) detachLocked(b *Batch, at int) bool {
	next := b.overflow
	b.overflow = nil
	for ; next != nil && next.live == 0; next = next.overflow {
		q.advanceLocked(next, finished)
		q.releaseLocked(next)
	}
	if next != nil {
		q.mu.waiting = slices.Insert(q.mu.waiting, at, next)
	}
	return next != nil
}

// startWaitingLocked gives detached overflows to the workers that are free.
func (q *Queue) startWaitingLocked() {
	for len(q.mu.waiting) > 0 && len(q.mu.free) > 0 {
		q.assignLocked(shift(&q.mu.waiting))
	}
}
