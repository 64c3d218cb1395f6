package worker

import (
	"context"
	"time"

	"github.com/fdengine/fullduplex/fdengine"
)

// Set is the server's list of queues. Package queueset has its protocol.
type Set interface {
	// Lease leases, for d, up to limit announced queues and as many others that are due for a check.
	Lease(ctx context.Context, limit int, d time.Duration) (Leased, error)
	// Check reports what a queue holds, and takes no job. With tidy it also removes what the queue no longer
	// needs, and sets Left.Missing.
	Check(ctx context.Context, queue string, tidy bool) (Left, error)
	// Schedule makes each queue that still has the lease due for a check after its delay. A negative delay
	// removes the name.
	Schedule(ctx context.Context, lease string, delays map[string]time.Duration) error
	// Announce says that queues have jobs to start, and wakes a worker.
	Announce(ctx context.Context, queues ...string) error
	// Recheck makes queues due for a check, and wakes no worker.
	Recheck(ctx context.Context, queues ...string) error
	// Await waits for an announcement, for about a second.
	Await(ctx context.Context) error

	// ClaimRebuild reports whether names may be missing from the set. The caller must then call Rebuild.
	ClaimRebuild(ctx context.Context) (bool, error)
	Rebuild(ctx context.Context) error

	// Open returns a queue. It does no I/O.
	Open(queue string) SetQueue
	// Shard identifies the server that has a queue. It does no I/O.
	Shard(queue string) *fdengine.Engine

	Reporter
}

// Leased is the result of Set.Lease.
type Leased struct {
	Announced, Due []string
	Lease          string
	Queues         int // in the whole set
}

// SetQueue is one queue of a set.
type SetQueue interface {
	// Step stores outcomes and takes jobs, with one command. A queue has one Step at a time. After an error, its
	// outcomes are safe to repeat.
	Step(ctx context.Context, step *Step) (Stepped, error)
	Reporter
}

// Step is what a worker asks of a queue.
type Step struct {
	Outcomes []*Outcome
	Want     int    // the most jobs to take
	First    Origin // Unread or Parked, if such jobs go first

	Rescan bool      // look for expired jobs
	May    Suspicion // those of them to take
	// DoubtSince is when a take was sent that has had no proper reply, or zero. Its jobs are handed back first.
	DoubtSince time.Time
	// Held has the jobs that the worker holds, also those whose outcome may be stored already. It is set only with May or
	// DoubtSince.
	Held []SetJob

	TidyIfEmpty bool
	RoundTrip   time.Duration // of the queue's last step
	Latency     time.Duration // about the shortest round trip of all queues
}

// Outcome is what becomes of a job.
type Outcome struct {
	Job    SetJob
	Ending Ending
	Delay  time.Duration
	Reason string
	// Exhausted is the deliveries with which a job that is given up stays pending, if its letter cannot be stored.
	Exhausted int
	// Repeated says that an earlier Step may have stored it.
	Repeated bool
}

// Stepped is the result of a Step.
type Stepped struct {
	// Results has one for each of the leading outcomes: nil if it is stored. The other outcomes did not fit.
	Results []error
	Jobs    []SetJob
	Left
	// InDoubt is set beside an error after which the step may have taken jobs.
	InDoubt bool
}

// Left is what a queue holds after a check or a step.
type Left struct {
	Ready   bool          // a job may start now; after a take, that is a guess
	Wait    time.Duration // if positive, the time until one may
	Paced   bool          // that is the time until the rate allows it
	Limited bool          // the end of a job can make room for another
	Parked  bool          // the step has parked jobs beside those of its outcomes

	Expired Suspicion     // the kind of expired job that should be taken next
	Expiry  time.Duration // after a check: if positive, the time until a running job expires

	Missing bool // the queue has no stream
}

// SetJob is a Delivery from a SetQueue.
type SetJob interface {
	Delivery
	Origin() Origin
	// Terms returns what the job states about its runs.
	Terms() Terms
}

// Origin is where a job was before it was taken.
type Origin uint8

const (
	Unread Origin = iota + 1
	Parked
	Expired
)

// Terms are the settings of one job. Zero means those of the worker.
type Terms struct {
	Due     time.Time
	Tries   int
	Timeout time.Duration
	// Fault is why the job cannot run, or nil. It counts as its handler's error.
	Fault error
}
