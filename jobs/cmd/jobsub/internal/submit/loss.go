package submit

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/fdengine/fullduplex/jobs/cmd/jobsub/internal/state"
	"github.com/fdengine/fullduplex/jobs/wire"
)

// LossError is returned by Target.Shutdown if a server has provably lost jobs that it acknowledged.
type LossError struct {
	Target string    // the server's name
	Lines  state.Set // includes the lines of all lost jobs, and possibly others
	// Earlier means that Lines also applies to the jobs of earlier runs, which are otherwise exempt.
	Earlier bool
	// Unproven means that the key which counted the jobs has vanished, so they may have survived.
	Unproven bool
	// Cause says how the jobs were lost, if that was not a failover.
	Cause string
}

// maxShownRanges is the maximum number of line ranges that a message lists.
const maxShownRanges = 8

// listLines formats lines for a message.
func listLines(lines state.Set) string {
	var shown []string
	for i, r := range lines.Ranges() {
		if i == maxShownRanges {
			shown = append(shown, "...")
			break
		}
		if r.First == r.Last {
			shown = append(shown, fmt.Sprint(r.First))
		} else {
			shown = append(shown, fmt.Sprintf("%d-%d", r.First, r.Last))
		}
	}
	return strings.Join(shown, ", ")
}

func (e *LossError) Error() string {
	if e.Unproven {
		return fmt.Sprintf("%s: the server may have lost %d acknowledged jobs: the key that counted them has vanished, as in a flush or a restart "+
			"from an older snapshot; they have survived if only that key was evicted: lines %s", e.Target, e.Lines.Count(), listLines(e.Lines))
	}
	return fmt.Sprintf("%s: the server has lost up to %d acknowledged jobs, %s: lines %s",
		e.Target, e.Lines.Count(), cmp.Or(e.Cause, "probably in a failover"), listLines(e.Lines))
}

// errLostEarlier is the outcome of a job that is not resent because an earlier run recorded it as
// possibly lost. It replaces errInDoubt for such a job.
var errLostEarlier = errors.New("acknowledged in an earlier run, in which the server then lost jobs or their count")

// staysInDoubt reports whether the job of it is in doubt, and is not sent again.
func (r *Run) staysInDoubt(it *item, traits Traits) bool {
	if it.prior != inDoubt || r.o.ResendMaybe {
		return false
	}
	deduplicated := traits.Once || traits.Resumable
	return !deduplicated || r.o.Past.Held.Has(it.job.Line)
}

// maySkip reports whether Options.SkipMaybe accepts a line in doubt. Lost lines were stored once, whereas
// others may never have been sent, so one decision does not cover both.
func (r *Run) maySkip(line int64) bool {
	lost := &r.o.Past.Lost
	covered := len(lost.Ranges()) == 0 || lost.Has(line)
	return r.o.SkipMaybe && covered
}

// isSkipped reports whether t's outcome leaves its job in doubt for good, and Options.SkipMaybe accepts it.
func (t *Ticket) isSkipped() bool { return t.skippable && errors.Is(t.err, wire.Expired) }

// skipSettled accepts the job of t as stored by an earlier run.
func (r *Run) skipSettled(t *Ticket) {
	r.skipped.add(t.Line, r.o.Past)
	r.accept(t.Line)
	if r.o.Ledger != nil {
		r.o.Ledger.track(Job{Line: t.Line, ID: t.ID}, t.Traits, t.key)
		r.o.Ledger.earlier(t.key, t.Traits, t.priorSends, false)
	}
	t.err = nil
}

// accept records in the journal that a line in doubt counts as stored.
func (r *Run) accept(line int64) {
	switch {
	case r.o.Journal == nil:
	case r.skipped.deferred:
		r.skipped.unrecorded.Add(line, line)
	default:
		r.o.Journal.Acked(line, line)
	}
}

// doubtOf returns the outcome of a line that is in doubt and is not sent again.
func (r *Run) doubtOf(line int64) error {
	if r.o.Past.Lost.Has(line) {
		return errLostEarlier
	}
	return errInDoubt
}

// lossesIn returns every *LossError in the tree of err.
func lossesIn(err error) (losses []error) {
	switch e := err.(type) {
	case *LossError:
		return []error{e}
	case interface{ Unwrap() error }:
		return lossesIn(e.Unwrap())
	case interface{ Unwrap() []error }:
		for _, inner := range e.Unwrap() {
			losses = append(losses, lossesIn(inner)...)
		}
	}
	return losses
}

// onlyUnproven reports whether err consists of unproven losses, and has at least one.
func onlyUnproven(err error) bool {
	switch e := err.(type) {
	case *LossError:
		return e.Unproven
	case interface{ Unwrap() []error }:
		return !slices.ContainsFunc(e.Unwrap(), func(inner error) bool { return !onlyUnproven(inner) })
	}
	return false
}

// reinstate records that the jobs of losses were found. Every element must be a *LossError.
func (r *Run) reinstate(losses []error) error {
	var lines state.Set
	for _, loss := range losses {
		lines = lines.Union(r.linesOf(loss.(*LossError)))
	}
	r.o.Notice(fmt.Sprintf("the key that counted %d acknowledged jobs has vanished, but all jobs were found on the server", lines.Count()))
	if r.o.Journal == nil {
		return nil
	}

	// The first record detaches the lines from the vanished key, which would fail the next run.
	var none state.Set
	evidence := r.o.Journal.Evidence()
	if err := evidence.Correct(none, none, lines); err != nil {
		return err
	}
	return evidence.Correct(lines, none, none)
}

// linesOf returns the lines that a loss puts in doubt.
func (r *Run) linesOf(loss *LossError) state.Set {
	lines := loss.Lines.Clone()
	if !loss.Earlier {
		for _, x := range slices.Concat(r.o.Past.Acked.Ranges(), r.landed.Ranges()) {
			lines.RemoveRange(x.First, x.Last)
		}
	}
	return lines
}

// JournalLoss records a loss in the journal without waiting for the end of the run. It may be called
// from any goroutine while Run is running.
func (r *Run) JournalLoss(loss *LossError) error {
	if r.o.Journal == nil {
		return nil
	}
	return r.o.Journal.Evidence().Revoke(r.linesOf(loss))
}

// Abort takes the place of Run if losses are found before it. It accounts for and reports each
// [*LossError] in cause, and returns cause joined with its own errors.
func (r *Run) Abort(cause error) (Account, error) {
	if lines := r.unacknowledged(); lines.Count() > 0 {
		r.o.Notice(fmt.Sprintf("%d further lines were in flight when an earlier run stopped, and may never have been sent; "+
			"--maybe skip leaves those in doubt while it accepts the lost ones: lines %s", lines.Count(), listLines(lines)))
	}
	err := errors.Join(cause, r.revoke(lossesIn(cause)), r.report.flush())
	return r.Account(), err
}

// unacknowledged returns the lines that earlier runs left in doubt without an acknowledgment.
func (r *Run) unacknowledged() (lines state.Set) {
	past := r.o.Past
	lines.Add(1, past.Sent)
	for _, x := range slices.Concat(past.Acked.Ranges(), past.Free.Ranges(), past.Lost.Ranges()) {
		lines.RemoveRange(x.First, x.Last)
	}
	return lines
}

// skipped holds the lines that Options.SkipMaybe has accepted as stored.
type skipped struct {
	acknowledged, unacknowledged state.Set
	// deferred means that the journal records them, and the lines that a lookup has found, only if the run
	// reaches the end of the input. Otherwise repeating an interrupted run would be a second skip, which
	// gives up the other lines in doubt.
	deferred   bool
	unrecorded state.Set
}

func (r *Run) beginSkipping() {
	if r.o.SkipMaybe && r.o.Journal != nil && r.o.Past.Lost.Count() > 0 {
		others := r.unacknowledged()
		r.skipped.deferred = others.Count() > 0
	}
}

// endSkipping records and reports what Options.SkipMaybe has accepted.
func (r *Run) endSkipping() {
	r.left.Skipped = r.skipped.acknowledged.Count() + r.skipped.unacknowledged.Count()
	if r.skipped.deferred && r.left.Input {
		r.left.Skipping = true
		return
	}
	for _, x := range r.skipped.unrecorded.Ranges() {
		r.o.Journal.Acked(x.First, x.Last)
	}
	r.skipped.report(r.o.Notice)
}

func (s *skipped) add(line int64, past *state.Past) {
	if past.Lost.Has(line) {
		s.acknowledged.Add(line, line)
	} else {
		s.unacknowledged.Add(line, line)
	}
}

func (s *skipped) report(notice func(string)) {
	if n := s.acknowledged.Count(); n > 0 {
		notice(fmt.Sprintf("--maybe skip accepted %d jobs as stored that the server had acknowledged and may have lost: lines %s", n, listLines(s.acknowledged)))
	}
	if n := s.unacknowledged.Count(); n > 0 {
		notice(fmt.Sprintf("--maybe skip accepted %d jobs as stored that were never acknowledged, and may never have been sent: lines %s", n, listLines(s.unacknowledged)))
	}
}

// revoke marks the input lines that the given errors name as lost, in the run's Account, the
// journal and the report. Every element of losses must be a *LossError.
func (r *Run) revoke(losses []error) error {
	var lines state.Set
	for _, loss := range losses {
		lines = lines.Union(r.linesOf(loss.(*LossError)))
	}
	if lines.Count() == 0 {
		return nil
	}
	r.outcomes.lose(&lines)
	if r.o.Journal != nil {
		for _, x := range lines.Ranges() {
			r.o.Journal.Lost(x.First, x.Last)
		}
	}
	flushed := r.flush() // flush first, since writing the report may take long
	for _, x := range lines.Ranges() {
		for line := x.First; line <= x.Last; line++ {
			if err := r.report.write(Note{Line: line, Fate: "lost", Error: "acknowledged before the server lost jobs"}); err != nil {
				return errors.Join(flushed, err)
			}
		}
	}
	return flushed
}
