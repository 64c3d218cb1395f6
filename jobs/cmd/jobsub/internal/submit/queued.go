package submit

import "github.com/fdengine/fullduplex/jobs/cmd/jobsub/internal/tally"

// Queued returns the jobs that the run has added so far. It may be called from any goroutine at any time.
func (r *Run) Queued() tally.Queued {
	d := r.outcomes
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.mu.counts.Known > d.mu.queuedOrResent.Resent {
		return d.mu.queued
	}
	return d.mu.queuedOrResent
}

// countQueuedLocked counts an acknowledged job.
func (d *outcomeQueue) countQueuedLocked(t *Ticket) {
	switch {
	case !t.countsAsKnown():
		d.mu.queued.AddDue(t.due, t.overdue)
		d.mu.queuedOrResent.AddDue(t.due, t.overdue)
	case t.Resent:
		d.mu.queuedOrResent.AddDue(t.due, t.overdue)
		d.mu.queuedOrResent.Resent++
	}
}
