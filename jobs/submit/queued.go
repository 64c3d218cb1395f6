package submit

import "time"

// Queued describes the jobs that a run has added to its target.
//
// A job that is known when it is resent after a lost reply was either added by its first send, or existed
// before. Such jobs count as added only if no job of the run was known at its first send.
type Queued struct {
	Jobs   int64
	Resent int64 // those of Jobs that Account.Known counts too

	Scheduled         int64     // those of Jobs whose due time lay ahead when they were sent
	FirstDue, LastDue time.Time // the earliest and the latest of those times
	Overdue           int64     // those of Jobs whose due time had passed
}

// Queued returns the jobs that the run has added so far. It may be called from any goroutine at any time.
func (r *Run) Queued() Queued {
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
		d.mu.queued.add(t)
		d.mu.queuedOrResent.add(t)
	case t.Resent:
		d.mu.queuedOrResent.add(t)
		d.mu.queuedOrResent.Resent++
	}
}

func (q *Queued) add(t *Ticket) {
	q.Jobs++
	switch {
	case t.due.IsZero():
	case t.overdue:
		q.Overdue++
	default:
		q.Scheduled++
		if q.Scheduled == 1 || t.due.Before(q.FirstDue) {
			q.FirstDue = t.due
		}
		if t.due.After(q.LastDue) {
			q.LastDue = t.due
		}
	}
}
