package submit

import (
	"cmp"
	"errors"
	"sync"
	"sync/atomic"
	"time"

	"github.com/fdengine/fullduplex/carry"
	"github.com/fdengine/fullduplex/fdengine"
	"github.com/fdengine/fullduplex/jobs/cmd/jobsub/internal/state"
	"github.com/fdengine/fullduplex/jobs/cmd/jobsub/internal/tally"
	"github.com/fdengine/fullduplex/jobs/wire"
)

// outcomeQueue passes outcomes from the target's goroutines to Run, which takes them in batches. It never
// holds more tickets than the largest window of the run, because Run allocates no more than that.
type outcomeQueue struct {
	wake     chan struct{} // capacity 1; signals that Run has outcomes to collect
	accepted atomic.Int64
	corrupt  atomic.Int64
	excused  atomic.Int64
	empty    atomic.Int64
	earlier  atomic.Int64
	line     atomic.Int64

	queues, queuesNow atomic.Int64 // see Account.Queues

	dryRun bool // Options.DryRun
	ids    storedIDs

	mu struct {
		sync.Mutex
		counts  Account // only the outcome counts and the Open and Lost fields are set
		settled []*Ticket
		wakeAt  int // number of settled tickets at which to signal the wake channel; 0 = Run is not waiting
		start   time.Time
		end     time.Time // when the run finished; zero until then

		queued, queuedOrResent tally.Queued // only the latter includes resent jobs whose id existed
	}
}

func newOutcomeQueue(window int) *outcomeQueue {
	d := &outcomeQueue{wake: make(chan struct{}, 1)}
	d.mu.settled = make([]*Ticket, 0, window)
	return d
}

// Done counts the outcome of t and queues the ticket for Run to collect.
func (d *outcomeQueue) Done(t *Ticket, err error) {
	if err == nil && d.ids.differs(t.digest, t.Known || d.dryRun) {
		err, t.invalid = &reusedIDError{string(t.ID)}, true
		t.Known, t.doubt = false, false
	}
	t.err, t.fate = err, fdengine.FateOf(err)
	left := err != nil
	if t.Resumed && t.Traits.Resumable && !t.Traits.Once && errors.Is(err, wire.Full) {
		t.doubt = false // jobd replied FULL; had an earlier run delivered the job, it would reply EXISTS or EXPIRED
	}
	if t.doubt && err != nil {
		t.fate = carry.MaybeExecuted // this send failed, but the earlier run's send may have succeeded
	}
	d.mu.Lock()
	switch {
	case t.isSkipped():
		d.accepted.Add(-1)
		d.earlier.Add(1)
	case left:
		d.mu.counts.settle(t)
		d.markUnfinishedLocked(t.Line)
	default:
		d.mu.counts.settle(t)
		d.countQueuedLocked(t)
	}
	d.mu.settled = append(d.mu.settled, t)
	call := d.mu.wakeAt > 0 && len(d.mu.settled) >= d.mu.wakeAt
	if call {
		d.mu.wakeAt = 0
	}
	d.mu.Unlock()
	if call {
		select {
		case d.wake <- struct{}{}:
		default: // a wakeup is already pending
		}
	}
}

// markUnfinished records that an input line failed or was lost. Account.Open is the lowest such
// line.
func (d *outcomeQueue) markUnfinished(line int64) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.markUnfinishedLocked(line)
}

// lose records the given input lines as lost, which updates Account.Lost and Account.Open. The set
// must not be empty.
func (d *outcomeQueue) lose(lines *state.Set) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.mu.counts.Lost = new(lines.Count())
	d.markUnfinishedLocked(lines.Ranges()[0].First)
}

func (d *outcomeQueue) markUnfinishedLocked(line int64) {
	if first := d.mu.counts.Open; first == 0 || line < first {
		d.mu.counts.Open = line
	}
}

func (d *outcomeQueue) accept(line int64) {
	d.line.Store(line)
	if d.accepted.Add(1) == 1 {
		d.mu.Lock()
		d.mu.start = cmp.Or(d.mu.start, time.Now())
		d.mu.Unlock()
	}
}

// withdraw reverses the accept method for a job that the target did not take. line is the last
// input line processed before that job.
func (d *outcomeQueue) withdraw(line int64) {
	d.accepted.Add(-1)
	d.line.Store(line)
}

// collect appends all settled tickets to the given slice and returns the result. If there are none,
// it arranges for the wake channel to be signaled once the number of settled tickets reaches need.
func (d *outcomeQueue) collect(into []*Ticket, need int) []*Ticket {
	d.mu.Lock()
	defer d.mu.Unlock()
	if len(d.mu.settled) == 0 {
		d.mu.wakeAt = need
		return into
	}
	into = append(into, d.mu.settled...)
	d.mu.settled = d.mu.settled[:0]
	d.mu.wakeAt = 0
	return into
}

// stop records the end of the run, so that Account.Elapsed stops growing.
func (d *outcomeQueue) stop() {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.mu.end = time.Now()
}

func (d *outcomeQueue) snapshot() Account {
	d.mu.Lock()
	a := d.mu.counts
	start := d.mu.start
	end := d.mu.end
	d.mu.Unlock()
	// Read these counters after the outcomes, so that a snapshot never shows more settled jobs than
	// accepted ones.
	a.Accepted = d.accepted.Load()
	a.Corrupt, a.Empty = d.corrupt.Load(), d.empty.Load()
	a.Lines = d.line.Load()
	a.Queues, a.QueuesNow = d.queues.Load(), d.queuesNow.Load()
	a.Earlier, a.Told = d.earlier.Load(), d.excused.Load()
	switch {
	case start.IsZero():
	case end.IsZero():
		a.Elapsed = time.Since(start)
	default:
		a.Elapsed = end.Sub(start)
	}
	return a
}
