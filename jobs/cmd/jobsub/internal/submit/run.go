package submit

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"sync/atomic"
	"time"

	"github.com/fdengine/fullduplex/carry"
	"github.com/fdengine/fullduplex/fdengine"
	"github.com/fdengine/fullduplex/internal/parts"
	"github.com/fdengine/fullduplex/jobs/cmd/jobsub/internal/state"
)

var (
	// ErrInterrupted means that ctx was done before the input was read and every job was answered.
	ErrInterrupted = errors.New("interrupted")
	// ErrUnanswered means that an interrupted run stopped waiting for outstanding replies.
	ErrUnanswered = errors.New("no reply before the run was stopped")
	// ErrCorrupt means that a corrupt line stopped the run; see Options.Strict.
	ErrCorrupt = errors.New("corrupt line")
	// ErrHopeless means that the run stopped because Options.Hopeless returned true, or because
	// jobd refused a job with FULL.
	ErrHopeless = errors.New("gave up")
)

// settleGrace bounds the wait for outcomes that are still missing after Target.Shutdown has
// returned.
const settleGrace = 5 * time.Second

// Run submits one input to one target. Create it with New and use it only once.
type Run struct {
	o        Options
	outcomes *outcomeQueue
	pace     *pacer
	paused   atomic.Int64 // see Paused
	parsed   atomic.Int64 // see Parsed
	landed   state.Set
	report   *reportWriter
	free     []*Ticket // unused tickets; the goroutine of Run owns this field and those below
	made     int
	bytes    int64                 // size of the jobs in flight
	sendHeld func(context.Context) // Target.Flush
	widener  parts.Widener         // the target, if it can ask for a larger window
	parts    []Account             // one account per target, indexed by Traits.Part
	failures reasons
	skipped  skipped
	room     room
	queues   map[string]*queueTally // those of the jobs with Traits.ManyQueues so far
	sent     int64                  // jobs that the target has taken
	left     Remainder
	corrupt  state.Set        // corrupt lines that no earlier run has excused
	upto     int64            // last line recorded in the journal as about to be sent
	tick     <-chan time.Time // fires when the journal is due for a flush; nil without a journal
}

// New validates the options and returns a Run.
func New(o Options) (*Run, error) {
	if err := o.Validate(); err != nil {
		return nil, err
	}
	o = o.withDefaults()
	outcomes := newOutcomeQueue(o.Window)
	outcomes.dryRun = o.DryRun
	return &Run{o: o, outcomes: outcomes, queues: map[string]*queueTally{}, pace: newPacer(o.Rate), report: newReportWriter(o.Report)}, nil
}

// Parts returns one account per target, indexed by Traits.Part. Call it after Run has returned.
// Lines, Corrupt, Earlier and Elapsed are not set in these accounts.
func (r *Run) Parts() []Account { return r.parts }

// Landed marks lines in doubt whose jobs were found in the target, so that the run skips them; see
// Doubts. Call it before Run.
func (r *Run) Landed(lines state.Set) { r.landed = lines }

// Reasons returns the reasons why jobs failed, most frequent first. Call it after Run has returned.
func (r *Run) Reasons() []Reason { return r.failures.all() }

// Parsed returns the last line that has been read, which is ahead of Account.Lines. It may be called from
// any goroutine at any time.
func (r *Run) Parsed() int64 { return r.parsed.Load() }

// Account returns a snapshot of the counts. It may be called from any goroutine at any time.
func (r *Run) Account() Account { return r.outcomes.snapshot() }

// Run submits all jobs of in, waits for their outcomes and shuts the target down.
//
// When ctx is done, Run stops reading and waits up to Options.Drain for outstanding replies. The
// target then fails the remaining jobs. Whenever Run stops reading, even at the end of the input,
// it closes in if that is a Closer, since there is no other way to interrupt a read.
//
// The error may match ErrInterrupted, ErrUnanswered, ErrCorrupt, ErrNoJobs or ErrHopeless, which
// wraps the failed job's error. It may also come from reading in, writing the report or the
// target's Shutdown, such as a [*LossError]. A job that was refused or not sent is not an error of
// Run; see the account.
func (r *Run) Run(ctx context.Context, in io.Reader, to Target) (Account, error) {
	if r.o.Journal != nil {
		t := time.NewTicker(flushEvery)
		defer t.Stop()
		r.tick = t.C
	}
	r.sendHeld = to.Flush
	r.widener, _ = to.(parts.Widener)
	r.beginSkipping()
	p, prepares := to.(Preparer)
	f := startFeed(in, r.o, &r.landed, &r.parsed, prepares && p.ManyLanes())
	err := r.read(ctx, f, to)
	r.left.Input, r.left.Limit = err != nil, err == errLimit
	if r.left.Limit {
		err = nil
	}
	r.sendHeld(ctx)
	f.end(in)
	// Keep only the first error from submitting and waiting, since it explains the most. Errors
	// from the shutdown are joined to it.
	if e := r.settleAll(ctx); err == nil {
		err = e
	}
	if ctx.Err() != nil {
		if e := r.drain(); err == nil {
			err = e
		}
		if !errors.Is(err, ErrInterrupted) {
			err = errors.Join(err, ErrInterrupted)
		}
	}
	r.endSkipping()
	if r.o.Journal != nil {
		unanswered := len(r.free) < r.made
		r.o.Journal.Evidence().Unfinished.Store(r.left.Input || r.left.Retriable > 0 || unanswered)
	}
	err = errors.Join(err, r.shutdown(ctx, to), r.report.flush())
	if r.o.Journal != nil && r.o.SkipCorrupt {
		r.o.Journal.Told(r.corrupt)
	}
	err = errors.Join(err, r.flush())
	return r.Account(), err
}

// read submits the feed's jobs. It returns nil at the end of the input, or the error that stops the
// run.
func (r *Run) read(ctx context.Context, f *feed, to Target) error {
	for {
		select {
		case b, ok := <-f.out:
			if !ok {
				return nil
			}
			for _, text := range b.notices {
				r.o.Notice(text)
			}
			if b.formatErr != nil {
				return b.formatErr
			}
			for _, part := range r.splitAtLimit(b, to) {
				if err := r.submitBatch(ctx, &part, to); err != nil {
					return err
				}
				r.sendHeld(ctx) // the next part may wait for these jobs
			}
			r.outcomes.empty.Store(b.empty)
			f.recycle(b)
		case <-r.tick:
			if err := r.checkpoint(); err != nil {
				return err
			}
		case <-r.lookAheadTimeout():
			return errLimit
		case <-ctx.Done():
			return ErrInterrupted
		}
	}
}

// submitBatch announces and processes the items of b. An error stops the run.
func (r *Run) submitBatch(ctx context.Context, b *batch, to Target) error {
	if r.atLimit() && slices.ContainsFunc(b.items, r.isOpen) {
		return errLimit
	}
	if err := r.prepareQueues(ctx, b, to); err != nil {
		return err
	}
	if err := r.awaitRoom(ctx, b, to); err != nil {
		return err
	}
	if err := r.announce(b, to); err != nil {
		return err
	}
	for i := range b.items {
		if err := r.processItem(ctx, &b.items[i], to); err != nil {
			r.markUnsent(b.items[i:])
			return err
		}
	}
	return nil
}

// processItem submits, skips or reports one item of the input. An error stops the run.
func (r *Run) processItem(ctx context.Context, it *item, to Target) error {
	switch {
	case r.atLimit() && r.isOpen(*it):
		return errLimit
	case it.last:
		if it.err != nil {
			r.left.Damaged = true
			return fmt.Errorf("%s %d: %w", r.o.Format.Unit(), it.job.Line, it.err)
		}
		r.outcomes.line.Store(it.job.Line)
		return nil
	case it.err != nil:
		r.outcomes.line.Store(it.job.Line)
		r.outcomes.corrupt.Add(1)
		if r.o.Past.Told.Has(it.job.Line) {
			r.outcomes.excused.Add(1)
		} else {
			r.sendHeld(ctx) // the callback may block
			r.o.Corrupt(it.job.Line, it.err)
			r.corrupt.Add(it.job.Line, it.job.Line)
		}
		err := r.report.write(Note{Line: it.job.Line, Fate: "corrupt", Error: it.err.Error()})
		if r.o.Strict {
			r.outcomes.markUnfinished(it.job.Line)
			return fmt.Errorf("%w %d: %w", ErrCorrupt, it.job.Line, it.err)
		}
		return err
	}
	traits := to.Traits(it.job)
	listed := r.staysInDoubt(it, traits)
	if listed && r.maySkip(it.job.Line) {
		r.skipped.add(it.job.Line, r.o.Past)
		it.prior = landed
	}
	if !it.isPending() {
		r.skip(it, traits)
		return nil
	}
	if r.pace.early() {
		r.sendHeld(ctx)
	}
	if err := r.pace.wait(ctx); err != nil {
		return ErrInterrupted
	}
	select {
	case <-r.tick:
		r.sendHeld(ctx)
		if err := r.checkpoint(); err != nil {
			return err
		}
	default:
	}
	size := len(it.job.ID) + len(it.job.Queue) + len(it.job.Payload)
	t, err := r.ticket(ctx, size)
	if err != nil {
		return err
	}
	t.size, r.bytes = size, r.bytes+int64(size)
	r.fill(t, it, traits)
	before := r.outcomes.line.Load()
	r.outcomes.accept(it.job.Line)
	if listed {
		r.outcomes.Done(t, r.doubtOf(t.Line))
		return nil
	}
	err = to.Submit(ctx, it.job, t, r.outcomes)
	switch {
	case err == nil:
		r.sent++
		r.o.Submitted(it.job, traits)
	case ctx.Err() != nil && fdengine.FateOf(err) == carry.NotSent:
		// Interrupted while the target was full. The job does not count as accepted, and a later
		// run starts with it.
		r.outcomes.withdraw(before)
		r.free, r.bytes = append(r.free, t), r.bytes-int64(size)
		return ErrInterrupted
	default:
		t.invalid = fdengine.FateOf(err) == carry.NotSent && !r.o.Hopeless(err)
		r.outcomes.Done(t, err)
	}
	return nil
}

// fill initializes ticket t for the job of an input item.
func (r *Run) fill(t *Ticket, it *item, traits Traits) {
	t.Line, t.ID = it.job.Line, append(t.ID[:0], it.job.ID...)
	t.Traits, t.queue = traits, r.queueOf(&it.job, traits)
	t.digest = r.digestOf(&it.job, traits)
	t.Sends = 0
	t.Known = false
	t.Resent = false
	t.due = time.Time{}
	if it.job.Schedule != nil {
		t.due = it.job.Schedule.Due
	}
	t.overdue = !t.due.IsZero() && time.Until(t.due) <= 0
	t.doubt = it.prior == inDoubt
	t.invalid = false
	t.priorSends = 0
	t.Resumed = t.doubt && !r.o.ResendMaybe
	t.skippable = t.Resumed && r.maySkip(t.Line)
	t.FirstSent = time.Time{}
	if t.doubt {
		t.priorSends = r.priorSends(it)
		t.FirstSent = r.o.Past.FirstSent(it.job.Line)
	}
	if r.o.Ledger != nil {
		t.key = keyOf(it.job, traits)
	}
}

// skip counts a job that an earlier run has delivered, without sending it.
func (r *Run) skip(it *item, traits Traits) {
	r.outcomes.line.Store(it.job.Line)
	r.outcomes.earlier.Add(1)
	hasID := traits.Once || traits.Recognizes || traits.Resumable
	known := hasID && r.o.Past.Known.Has(it.job.Line)
	r.outcomes.ids.differs(r.digestOf(&it.job, traits), known) // later records are compared with it
	if !known {
		r.countFilled(r.queueOf(&it.job, traits), false)
	}
	if it.prior == landed {
		r.accept(it.job.Line)
	}
	if r.o.Ledger != nil {
		k := keyOf(it.job, traits)
		r.o.Ledger.track(it.job, traits, k)
		r.o.Ledger.earlier(k, traits, r.priorSends(it), known)
	}
}

// priorSends returns an upper bound on how many times earlier runs sent a job.
func (r *Run) priorSends(it *item) int {
	n := 1 + int(r.o.Past.Again)
	if r.o.Past.Twice.Has(it.job.Line) {
		n *= 2
	}
	return n
}
