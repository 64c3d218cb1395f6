package batcher

import (
	"iter"
	"math"
)

// Part is one of the batches that [Batch.SealParts] has joined.
type Part struct {
	Content
	Widths iter.Seq[int] // see Batch.Widths
}

// Shrink sets Limits.BatchJobs to jobs, and subtracts bytes from Limits.BatchBytes. Call it before
// adding the first job.
func (q *Queue) Shrink(jobs, bytes int) {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.limits.BatchJobs = jobs
	q.limits.BatchBytes -= bytes
}

// SealParts is like [Batch.Seal], but returns each joined batch as a separate part instead of
// copying the jobs into one body. A job larger than Limits.BatchBytes is never joined with others.
// The result is nil if there is nothing to send.
func (b *Batch) SealParts(maxParts, maxJobs, maxBytes int) (parts []Part) {
	q := b.queue
	if !q.seal(b, func() { q.joinLocked(b, maxParts, maxJobs, maxBytes, math.MaxInt) }) {
		return nil
	}
	parts = make([]Part, 0, 1+len(b.joined))
	for part := range b.parts() {
		parts = append(parts, Part{part.content(), func(yield func(int) bool) { part.yieldWidths(yield) }})
	}
	return parts
}
