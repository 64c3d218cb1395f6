// Package rules names the newest cluster version. The number changes between releases, so it cannot
// be an exported constant of a public package.
package rules

// Newest is the newest set of rules that package queue applies.
//
//	1  the base commands
//	2  LEASE with ID and CONFIRM, Header.Resume, and EXPIRED by what was really forgotten
//	3  run timeouts, ABORT, LEASE with several queues or a completion, and the operator's controls
//	4  times and errors of jobs, SNOOZE, retry delays, RESCHEDULE, REPLACE, and limits per queue
//	5  a snoozed job wakes behind the ready ones; SETLIMITS; REASON of a failed run; the size of a
//	   lease counts whole records
const Newest = 5
