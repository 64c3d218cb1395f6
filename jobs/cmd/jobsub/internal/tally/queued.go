// Package tally holds the facts that a run and its targets collect for jobsub's closing sentence.
package tally

import "time"

// Queued describes the jobs that a run has added to its target.
//
// If a job is resent after a lost reply and the target already has its id, then either the first
// send added the job or the job existed before the run. Such jobs count as added only if no job of
// the run was found to be a duplicate on its first send.
type Queued struct {
	Resent int64 // resent jobs that count as added, although Account.Known includes them

	Scheduled         int64     // jobs whose due time lay ahead when they were sent
	FirstDue, LastDue time.Time // the earliest and the latest of those times
	Overdue           int64     // jobs whose due time had passed
}

// AddDue counts the due time of a job, unless it is zero.
func (q *Queued) AddDue(due time.Time, overdue bool) {
	switch {
	case due.IsZero():
	case overdue:
		q.Overdue++
	default:
		q.Scheduled++
		if q.Scheduled == 1 || due.Before(q.FirstDue) {
			q.FirstDue = due
		}
		if due.After(q.LastDue) {
			q.LastDue = due
		}
	}
}
