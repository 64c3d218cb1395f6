package main

import (
	"strings"
	"time"

	"github.com/fdengine/fullduplex/jobs/cmd/jobsub/internal/submit"
	"github.com/fdengine/fullduplex/jobs/cmd/jobsub/internal/tally"
)

// This file formats due times for a dry run, a trial run with --limit, and the closing sentence.

// dueTimes describes how many jobs of q are scheduled or overdue. It returns "" if there are none.
func dueTimes(q tally.Queued) string {
	var counts []string
	first, last := formatDue(q.FirstDue), formatDue(q.LastDue)
	switch {
	case q.Scheduled == 0:
	case first == last:
		counts = append(counts, grouped(q.Scheduled)+" scheduled for "+first)
	default:
		counts = append(counts, grouped(q.Scheduled)+" scheduled from "+first+" to "+last)
	}
	if q.Overdue > 0 {
		counts = append(counts, grouped(q.Overdue)+" with a due time in the past")
	}
	return strings.Join(counts, ", ")
}

func formatDue(due time.Time) string { return due.UTC().Format(time.RFC3339) }

// dueOf returns the due time of job, or the zero time if it has none.
func dueOf(job submit.Job) time.Time {
	if job.Schedule == nil {
		return time.Time{}
	}
	return job.Schedule.Due
}
