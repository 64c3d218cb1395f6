package batcher

import "iter"

// Part is one of the batches that [Batch.SealParts] has joined.
type Part struct {
	Content
	Widths iter.Seq[int] // see Batch.Widths
}

// Shrink replaces Limits.BatchJobs, and takes that many bytes off Limits.BatchBytes. Call it before the
// first job.
func (q *Queue) Shrink(jobs, bytes int) {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.limits.BatchJobs = jobs
	q.limits.BatchBytes -= bytes
}

// SealParts is like [Batch.Seal], but leaves the jobs of the joined batches where they are, and returns
// each batch as a part. A job above Limits.BatchBytes stays alone. The result is nil if there is nothing
// to send.
func (b *Batch) SealParts(maxParts, maxJobs, maxBytes int) (parts []Part) {
	q := b.queue
	if !q.seal(b, func() { q.joinLocked(b, maxParts, maxJobs, maxBytes) }) {
		return nil
	}
	parts = make([]Part, 0, 1+len(b.joined))
	for part := range b.parts() {
		parts = append(parts, Part{part.content(), func(yield func(int) bool) { part.yieldWidths(yield) }})
	}
	return parts
}
