// Package wire encodes and decodes the jobd protocol: requests, replies, push messages and error
// replies. The client and the server both use it, and it does no I/O. Applications can use the
// aliases in package jobs instead.
//
// The protocol is RESP. A request is an array of bulk strings with case-insensitive keywords, and
// takes one round trip. Requests may be pipelined, and replies arrive in order. A request sees the
// effects of the earlier ones on its connection, and of no later one.
//
// docs/jobd/PROTOCOL.md lists the commands and their replies.
//
// Times are Unix milliseconds, and durations are milliseconds. A record is an array to which later
// versions may append fields: a reader skips unknown fields and treats missing ones as zero.
//
// # Deduplication
//
// The client chooses a job's id and retries a SUBMIT unchanged if the reply is lost. EXISTS means
// that a job with this id, queue and payload exists; other fields are not compared. CONFLICT means
// that the queue or payload differs. An id is kept until its job has finished and the [Retention]
// has passed. SINCE is the time of the first attempt: if the id is unknown and jobs from that time
// have been deleted, the reply is EXPIRED instead of a possible duplicate. With REPLACE, a SUBMIT
// takes the id of a job that has ended; see [Submit].
//
// # Leases
//
// A worker holds a job until its lease expires; RENEW extends the lease. Each lease has a fencing
// token higher than all earlier ones. DONE, FAIL and RENEW reply STALE once the lease is lost or
// the job is canceled. DONE and FAIL are idempotent, as is a LEASE with an ID; see [LeaseOnce]. A
// waiting LEASE blocks the requests after it, so give it a dedicated connection.
//
// # Members and events
//
// JOIN registers the connection as a [Member], which is listed in STATS. It receives a push message
// (a ">" frame) when one of its WORK queues gets work, and when a job of its ENDS queues finishes.
// The registration lasts until the connection closes or is idle for [MemberTimeout], so send JOIN
// on each connection and HB as a heartbeat. If the client reads too slowly, events are dropped and
// it receives a [Gap].
//
// # Leadership
//
// Only the leader (the primary) serves requests, and only on connections of its current term.
// Otherwise the reply is REDIRECT, NOMASTER or NOTREADY, and the request was not executed. Later
// requests on that connection are refused too, which preserves their order: reconnect to the leader
// and retry. [Word] lists all error codes.
package wire

import "time"

// Protocol is the protocol version that a client sends in HELLO.
const Protocol = "FD1"

// Limits. Sizes are in bytes.
const (
	MaxID      = 128      // length of a job id, queue name or member name
	MaxPayload = 1 << 20  // size of a job's payload
	MaxOutput  = 64 << 10 // size of a run's result or output; a worker sends only the end of longer output
	MaxInfo    = 1 << 10  // length of Member.Info
	MaxCount   = 1000     // jobs per LIST or LEASE
	ListOutput = 1 << 10  // LIST returns only this many final bytes of each output, and no payloads
	MaxTries   = 1000
	MaxQueues  = 100     // queues per LEASE
	MaxErrors  = 5       // failed runs kept per job, each with the last ListOutput bytes of its output
	MaxWatches = 100_000 // watched jobs per connection

	MaxRunning = 1_000_000_000 // upper bound of QueueLimits.Running
	MinRate    = 0.0001
	MaxRate    = 1_000_000

	MaxWait       = time.Minute          // time that a LEASE may wait for a job
	MaxLease      = 24 * time.Hour       // longest duration of a lease
	MaxBackoff    = time.Hour            // the retry delay doubles with each run, up to this limit
	MaxTimeout    = 30 * 24 * time.Hour  // longest timeout of a run
	MaxDelay      = 366 * 24 * time.Hour // longest delay of a Snooze or FailAfter
	MemberTimeout = 15 * time.Second

	Keep       = 15 * time.Minute   // default and minimum retention of ended jobs, and so of their ids
	KeepFailed = 7 * 24 * time.Hour // default retention of failed jobs
	MaxKeep    = 366 * 24 * time.Hour
)

// Defaults for a job whose Tries or Backoff is zero.
const (
	DefaultTries   = 16
	DefaultBackoff = time.Second
)
