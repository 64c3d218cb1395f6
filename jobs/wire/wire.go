// Package wire is what clients and the job controller say to each other: requests, replies, pushes,
// refusals and limits, as types with one function that writes each and one that reads it. Both
// sides use these. It does no I/O and knows nothing of queues or leases.
//
// The protocol is RESP: a request is an array of bulk strings, replies come in the order of the
// requests, any number of which may be under way. A request sees the effects of the earlier ones on
// its connection, and of no later one. Each is whole in one round trip. Words of
// requests may be in any letter case.
//
// docs/JOBD-PROTOCOL.md lists the commands and their replies. [MinVersion] gives the cluster version
// that a request needs.
//
// Times are milliseconds since 1970, durations milliseconds. A record is an array; later versions
// append fields to it, so a reader skips what it does not know and takes what is missing for zero.
//
// # One job for one id
//
// The id is the submitter's: made once for each job, kept over every attempt. A SUBMIT whose reply
// was lost is sent again as it was: EXISTS then says that the job is there, once, in that queue and
// with that payload. CONFLICT says that the id belongs to another job. An id is remembered as long
// as its job, and for the [Retention] after it has ended. SINCE says when the submitter first sent this: if
// the id is unknown and jobs from that time have been forgotten, the answer is EXPIRED instead of
// a possible second job.
//
// # Leases
//
// A job runs at least once. Who leases it has it until the lease ends, later by RENEW, and gets a
// token that is higher than all before. DONE, FAIL and RENEW of a token that is not the job's
// latest are STALE: somebody else has the job, or it was canceled. DONE and FAIL may be sent again
// when their reply was lost. So may a LEASE with an ID; see [LeaseOnce]. A LEASE that waits holds
// back the requests after it, so give it a connection of its own.
//
// # Who joined
//
// JOIN makes the connection a member: it is listed in STATS, and gets pushes (frames that begin
// with ">" and answer nothing) when one of its WORK queues gets work, and for each job of its ENDS
// queues that ended. It is forgotten with the connection, or when nothing came from it for
// MemberTimeout; so it joins again on each new connection, and says HB in between. Pushes that it
// does not take are dropped, and a push "gap" tells so.
//
// # The primary
//
// Only the primary serves, and only the connections of its term. Everybody else refuses with one of
// REDIRECT, NOMASTER and NOTREADY: nothing has run, go elsewhere. After such a refusal a connection
// gets nothing else, so that what was sent in order does not run with a hole in it. See Word for
// all refusals.
package wire

import "time"

// Protocol is what HELLO names.
const Protocol = "FD1"

// Limits. Sizes are in bytes.
const (
	MaxID      = 128      // of a job's id, the names of queues and of members
	MaxPayload = 1 << 20  // of a job
	MaxOutput  = 64 << 10 // of a result or output; a worker sends the end of what is longer
	MaxInfo    = 1 << 10  // of what a member tells about itself
	MaxCount   = 1000     // jobs of one LIST or LEASE
	ListOutput = 1 << 10  // LIST has the last bytes of outputs, and no payloads
	MaxTries   = 1000
	MaxQueues  = 100 // of one LEASE

	MaxWait       = time.Minute         // of a LEASE for work
	MaxLease      = 24 * time.Hour      // of a job for a worker
	MaxBackoff    = time.Hour           // the pause doubles with each run, up to this
	MaxTimeout    = 30 * 24 * time.Hour // of a run
	MemberTimeout = 15 * time.Second

	Keep       = 15 * time.Minute   // default and minimum retention of ended jobs, and so of their ids
	KeepFailed = 7 * 24 * time.Hour // default retention of failed jobs
	MaxKeep    = 366 * 24 * time.Hour
)

// What a job has that does not say it.
const (
	DefaultTries   = 16
	DefaultBackoff = time.Second
)
