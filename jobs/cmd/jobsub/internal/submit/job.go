// Package submit implements jobsub's pipeline: it parses the input, limits the rate, passes each
// job to a [Target] and counts the outcomes. Encoding and retries are up to the Target. Memory is
// bounded by the window and the longest record, unless a [Ledger] is used.
package submit

import (
	"context"
	"errors"
	"iter"
	"time"

	"github.com/fdengine/fullduplex/carry"
	"github.com/fdengine/fullduplex/jobs/cmd/jobsub/internal/lanelog"
)

// Job is one unit of work as read from the input. The byte slices belong to the reader and are valid during
// Target.Submit only.
type Job struct {
	Line    int64  // line of the input, or position in a JSON array, from 1
	ID      []byte // from the input, or else Options.IDPrefix plus the line number
	Queue   []byte // from the input, or else Options.Queue
	Payload []byte // the line, or the raw JSON text of the field payload; not validated as UTF-8
	Own     bool   // ID came from the input and was not generated
	JSON    bool   // Payload is JSON text

	OwnQueue bool // Queue came from the input
	NoQueue  bool // the input has a field or column for the queue, but it is empty or null
	Row      bool // Payload is the object that stands for a table row
	Unnamed  bool // that row has a value in a column without a name, which other rows may omit

	Schedule *Schedule // nil if the job has none; see Input.Scheduling
}

// Ticket tracks one accepted job until it has an outcome. Tickets are reused, so a Target must not
// touch one after passing it to Done.
type Ticket struct {
	Line      int64
	ID        []byte
	Traits    Traits
	Sends     int       // set by the Target before Done: how many times it sent the job, as far as it knows
	Known     bool      // set by the Target before Done: the id already existed, so the job was not added
	Resent    bool      // set by the Target with Known: an earlier send of this run got no reply, and may have added the job
	Resumed   bool      // an earlier run may have sent the job, and Options.ResendMaybe is off, so it must not be duplicated
	MayHold   bool      // the Target may delay the job until the next Flush
	FirstSent time.Time // with Resumed: no run sent the job before that time; zero if unknown
	Carrier   any       // for the Target's use, such as an encoded command; preserved when the ticket is reused

	queue      *queueTally // nil unless Traits.ManyQueues
	digest     idDigest    // see Options.CompareIDs
	skippable  bool        // Options.SkipMaybe accepts the job if the target can no longer tell whether it had it
	key        uint64      // the job's key in the Ledger, if the run has one
	size       int         // bytes that the job counts against Options.windowBytes
	doubt      bool        // an earlier run may have sent the job
	invalid    bool        // Target.Submit rejected the job itself as invalid, without sending it
	priorSends int         // upper bound on how many times earlier runs sent the job
	due        time.Time   // zero if the job has no due time
	overdue    bool        // due had passed when the job was accepted
	fate       carry.Fate
	err        error
}

// InDoubt reports whether an earlier run may have stored the job.
func (t *Ticket) InDoubt() bool { return t.doubt }

// countsAsKnown reports whether Account.Known counts the job, once it is acknowledged.
func (t *Ticket) countsAsKnown() bool {
	recognized := t.Traits.Once || t.Traits.Recognizes
	return recognized && t.Known
}

// Traits describes how a Target handles a job.
type Traits struct {
	Once bool // the target deduplicates by id, so resending adds no second copy
	Bare bool // the target stores only the payload, so a read-back has no id or queue
	Part int  // index of the target that receives the job, if there are several

	JSONNames bool // the target stores the id and the queue in JSON, which changes bytes that are not UTF-8

	Resumable bool // the target generates the same id in a resumed run, so resending is safe; see Ticket.Resumed
	Tracked   bool // the target keeps a record of the job after it has ended; see Ledger.FoundEnded

	Recognizes bool // the target reports an id that it holds as Ticket.Known, but may forget it, so Once is false

	ManyQueues bool // the target is a set, which has a queue with its own ids for each Job.Queue

	Series *lanelog.Series // records the job's position in a lane; nil if it gets none

	Fingerprinter Fingerprinter // set with Bare if a read-back returns fingerprints instead of payloads
}

// Fingerprinter belongs to a Target that stores jobs in a form from which the payload cannot be recovered.
type Fingerprinter interface {
	// Fingerprint returns what a read-back of job yields as its payload.
	Fingerprint(job Job) []byte
}

// Target is the destination of a run's jobs, such as a Redis list or a jobd queue.
type Target interface {
	// Traits returns how the target would handle job. It does not block, and its result depends
	// only on job.
	Traits(job Job) Traits
	// Submit sends one job. It must copy or encode job before it returns. If it returns nil,
	// done.Done is called exactly once for t. If it returns an error, done.Done is not called, and
	// fdengine.FateOf of the error is the job's fate. While the target is full, Submit may block
	// until ctx is done.
	Submit(ctx context.Context, job Job, t *Ticket, done Done) error
	// Flush sends the jobs that the target holds for a batch. Run calls it on the goroutine that submits,
	// before it waits for input, the rate limit or outcomes. While the target is full it may block until
	// ctx is done, and then fails those jobs.
	Flush(ctx context.Context)
	// Backlog returns how many jobs wait in the queue, or in the longest one if there are several.
	Backlog(context.Context) (int64, error)
	// Shutdown gives every accepted job an outcome: it waits for replies until ctx is done, then
	// fails the remaining jobs. No Done call is outstanding when it returns. The error contains a
	// [*LossError] for each server that has lost acknowledged jobs.
	Shutdown(ctx context.Context) error
}

// Preparer is a Target that needs to know of jobs with Traits.ManyQueues in advance.
type Preparer interface {
	// Prepare is called with the next jobs, before the backlog is measured for them and the journal records the
	// intent to send them. An error stops the run.
	Prepare(ctx context.Context, jobs iter.Seq[Job]) error
	// ManyLanes reports whether the jobs can go to thousands of lanes, and the window may grow for that.
	ManyLanes() bool
}

// Direct provides Flush and Backlog for a Target that holds no job, and cannot count the waiting ones.
type Direct struct{}

// Flush implements Target.
func (Direct) Flush(context.Context) {}

// Backlog implements Target.
func (Direct) Backlog(context.Context) (int64, error) {
	return 0, errors.New("the target has no backlog")
}

// Done receives the outcome of a job. Its method does not block and is safe for concurrent use. err
// is nil if the server stored the job. Otherwise fdengine.FateOf(err) is the job's fate, where
// Answered means that the server refused the job.
type Done interface{ Done(t *Ticket, err error) }
