package batcher

import (
	"iter"
	"sync"
	"unsafe"
)

// A sender that sends parts joins the batches that wait behind its own when it seals that, so a lower limit
// applies at once. Any sender joins overflows. The joined batches keep their callers, and each gets its
// part of the result.

// joinedBodies holds the buffers for the jobs of several batches. They are larger than those of batches.
var joinedBodies = sync.Pool{New: func() any { return new([]byte) }}

// joinLocked seals waiting batches and joins them to b. The limits apply to the total, including b.
func (q *Queue) joinLocked(b *Batch, maxBatches, maxJobs, maxBytes, maxWords int) {
	jobs, size := b.live, b.size
	words := b.words
	own := q.detachLocked(b, 0) // the next batch continues b, so maxJobs does not apply
	for len(q.mu.waiting) > 0 && 1+len(b.joined) < maxBatches {
		next := q.mu.waiting[0]
		jobs, size = jobs+next.live, size+next.size
		oversized := max(b.size, next.size) > q.limits.BatchBytes
		words += next.words
		tooMany := jobs > maxJobs && !own
		if tooMany || size > maxBytes || words > maxWords || oversized {
			return
		}
		q.advanceLocked(shift(&q.mu.waiting), sealed)
		b.joined = append(b.joined, next)
		continued := q.detachLocked(next, 0)
		own = own && continued
	}
}

// parts yields b and the batches that were joined to it.
func (b *Batch) parts() iter.Seq[*Batch] {
	return func(yield func(*Batch) bool) {
		if !yield(b) {
			return
		}
		for _, part := range b.joined {
			if !yield(part) {
				return
			}
		}
	}
}

// joinedContent returns the content of all parts of b.
func (b *Batch) joinedContent() (all Content) {
	b.joinedBody = joinedBodies.Get().(*[]byte)
	body := (*b.joinedBody)[:0]
	for part := range b.parts() {
		c := part.content()
		body = append(body, c.Body...)
		all.Jobs = all.Jobs + c.Jobs
		all.Words = all.Words + c.Words
	}
	*b.joinedBody, all.Body = body, unsafe.String(unsafe.SliceData(body), len(body))
	return all
}

// cut returns the result of the first jobs, and that of the others.
func (r Result) cut(jobs int) (head, rest Result) {
	head, rest = r, r
	head.Added = min(r.Added, jobs)
	rest.Added -= head.Added
	if r.IDs != nil {
		head.IDs, rest.IDs = r.IDs[:head.Added], r.IDs[head.Added:]
	}
	if len(r.Failed) > 0 {
		head.Failed, rest.Failed = map[int]error{}, map[int]error{}
	}
	for i, err := range r.Failed {
		if i < jobs {
			head.Failed[i] = err
		} else {
			rest.Failed[i-jobs] = err
		}
	}
	return head, rest
}
