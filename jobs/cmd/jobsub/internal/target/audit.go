package target

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/fdengine/fullduplex/internal/lanetrace"
	"github.com/fdengine/fullduplex/jobs/cmd/jobsub/internal/lanelog"
	"github.com/fdengine/fullduplex/jobs/cmd/jobsub/internal/state"
	"github.com/fdengine/fullduplex/jobs/cmd/jobsub/internal/submit"
	"github.com/fdengine/fullduplex/jobs/cmd/jobsub/internal/tally"
	"github.com/fdengine/fullduplex/redis"
)

// The warnings about a missing key. Only a run with a journal gets unprovenWarning, so the command that
// it advises adds no job again.
const (
	vanishedWarning = "a key that tracks this run's batches vanished in an eviction, a flush, a restart or a failover, " +
		"so acknowledged jobs may be missing, unless this run has --verify and finds them all"
	unprovenWarning = "a key that tracks acknowledged batches has vanished, or cannot be read, so acknowledged jobs may be missing; " +
		"to check that, stop the workers and add --verify to this command, with the same --resume"
)

// uncheckedWarning returns the message of a run whose last check has ended with err.
func uncheckedWarning(err error) string {
	return fmt.Sprintf("the last check for lost jobs failed, so acknowledged jobs may be missing: %v; "+
		"a repeat with the same --resume only checks again, but any other repeat adds the jobs again", err)
}

// Audit checks the jobs that earlier runs recorded in o.Evidence against their targets, and settles
// those that were in flight in a lane. It needs no replica, so call it before Open, which has the
// replicas confirm what Audit has found. The error contains a *submit.LossError for each target that
// has lost jobs, which are then revoked in the journal. warn is called with each message for the user.
func Audit(ctx context.Context, specs []string, o Options, warn func(Part)) error {
	parsed, err := check(specs, o)
	if err != nil || o.Evidence == nil {
		return err
	}
	inFlight, err := o.Evidence.InFlight()
	if err != nil {
		return err
	}
	byTarget := map[string][]lanelog.Job{}
	for _, j := range inFlight {
		byTarget[j.Target] = append(byTarget[j.Target], j)
	}
	_, _, err = settleInFlight(o.Evidence, byTarget[""], nil) // these never reached a batch
	errs := []error{err}
	for _, s := range parsed {
		if s.scheme == "redis" {
			errs = append(errs, s.audit(ctx, o, byTarget[s.name()], warn))
		}
	}
	return errors.Join(errs...)
}

func (s *spec) audit(ctx context.Context, o Options, inFlight []lanelog.Job, warn func(Part)) (err error) {
	t, err := s.server(o)
	if err != nil {
		return err
	}
	counters := t.counters()
	if len(counters) == 0 {
		return nil
	}
	mode := readMode{wait: true, closing: map[string]bool{}}
	for _, j := range inFlight {
		mode.closing[j.Key] = true
	}
	var readings []reading
	var closed bool
	client, err := redis.Open(ctx, t.options)
	if err == nil {
		readings, closed, err = t.readEvidence(ctx, client, counters, mode)
		err = errors.Join(err, closeAndWait(client))
	}
	if err != nil && ctx.Err() != nil {
		return err
	} else if err != nil {
		return errors.Join(connectError(t.name, err), t.evidence.Mark(counters, state.Outage))
	}
	say := func(format string, args ...any) { warn(Part{Name: t.name, Warning: fmt.Sprintf(format, args...)}) }
	if err := cmp.Or(t.holdKept(readings), t.revokeSetBack(readings)); err != nil {
		return err
	}
	if resent, err := t.resendVanished(readings); err != nil {
		return err
	} else if resent > 0 {
		say("the key that counted %d acknowledged jobs with ids has vanished, so they will be sent again; the set of ids deduplicates them, "+
			"but if it was lost too, those that workers have taken can run twice", resent)
	}
	if err := t.revokeVanished(readings); err != nil {
		return err
	}
	if unproven, err := t.anyUnproven(readings); err != nil {
		return err
	} else if unproven {
		warn(Part{Name: t.name, Warning: unprovenWarning, Doubt: tally.KeyVanished})
	}
	if closed {
		stored, notStored, err := settleInFlight(t.evidence, inFlight, readings)
		if err != nil {
			return err
		}
		if stored+notStored > 0 {
			say("%d jobs of earlier runs were in doubt: %d of them were found in the server's count, and %d are not in it and will be sent%s",
				len(inFlight), stored, notStored, rollbackNote(notStored))
		}
	}
	return t.markBrief(readings)
}

// rollbackNote qualifies the message about jobs in flight that a lane does not count.
func rollbackNote(jobs int64) string {
	if jobs == 0 {
		return ""
	}
	return "; if the server has since gone back to older data, workers may have run some of those already"
}

// readEvidence reads the keys of counters. Any server's answer can clear a counter, but only a
// primary's can show a loss or close a lane. So it asks for that if necessary, and reports whether it
// got it. A healthy run thus needs only the permission for GET.
func (t *server) readEvidence(ctx context.Context, client *redis.Client, counters []state.Counter, mode readMode) (_ []reading, primary bool, _ error) {
	readings, err := readCounters(ctx, client, counters, mode)
	if err != nil {
		return nil, false, err
	}
	isSuspect := func(r reading) bool { return r.setBack() || r.fails() }
	suspect := slices.ContainsFunc(readings, isSuspect)
	if suspect && t.evidence != nil { // the journal may know of that loss already
		var lines state.Set
		lines, err = t.missingIf(readings, isSuspect)
		suspect = lines.Count() > 0
	}
	if needed := suspect || len(mode.closing) > 0; err != nil || !needed {
		return readings, false, err
	}
	mode.primary = true
	confirmed, err := readCounters(ctx, client, counters, mode)
	switch refused := slices.ContainsFunc(confirmed, func(r reading) bool { return r.denied }); {
	case err != nil || !refused:
		return confirmed, true, err
	case suspect:
		return nil, false, fmt.Errorf("acknowledged jobs seem to be missing; to check that on the primary, user %s needs permission to "+
			"EVAL, GET, SET and PEXPIRE with the keys %s:producer:*", cmp.Or(t.options.Username, "default"), t.key)
	}
	return readings, false, nil
}

// settleInFlight records which of jobs were appended and which were not, and returns their numbers.
// The lanes in readings must be closed.
func settleInFlight(evidence *state.Evidence, jobs []lanelog.Job, readings []reading) (nStored, nNotStored int64, _ error) {
	lanes, counters := map[string]lanetrace.Record{}, map[string]state.Counter{}
	for _, r := range readings {
		if r.found {
			r.Number, r.Time = r.record.Number, time.Now().Unix()
			lanes[r.Key], counters[r.Key] = r.record, r.Counter
		}
	}
	var stored, known, notStored state.Set
	for i, verdict := range lanelog.Decide(jobs, lanes) {
		switch j := jobs[i]; verdict {
		case lanelog.Dropped:
			known.Add(j.Line, j.Line)
			fallthrough
		case lanelog.Appended:
			evidence.Add(counters[j.Key], j.Position, j.Line) // a later failover can still lose it
			stored.Add(j.Line, j.Line)
		case lanelog.NotAppended:
			notStored.Add(j.Line, j.Line)
		}
	}
	return stored.Count(), notStored.Count(), evidence.Settle(stored, known, notStored)
}

// markBrief marks the counters of earlier releases as checked, because their keys may expire at any
// time. A missing key keeps its warning until a run ends normally.
func (t *server) markBrief(readings []reading) error {
	var found []state.Counter
	for _, r := range readings {
		if !r.found || r.Lasting {
			continue
		}
		found = append(found, r.Counter)
		if r.record.Number > r.Number && !r.Recreatable { // jobs with ids are resent, not looked up
			t.evidence.Ahead(r.Counter, r.record.Number)
		}
	}
	return t.evidence.Mark(found, state.Checked)
}

// auditAtEnd checks the acknowledged jobs before the keys of their counters are deleted, and reports
// whether a later run still needs those keys. A failover that loses jobs after this check also
// undoes the deletion.
func (t *server) auditAtEnd(ctx context.Context) (keep bool, err error) {
	counters := t.counters()
	if len(counters) == 0 {
		return false, nil
	}
	halted := t.ordered != nil && t.ordered.isHalted()
	readings, _, err := t.readEvidence(ctx, t.client, counters, readMode{wait: !halted})
	if errors.Is(err, context.Canceled) && !halted { // an interruption is no evidence about the server
		return true, nil
	} else if err != nil {
		if !halted { // a halted run has reported the outage
			t.unchecked = err
		}
		marked := t.evidence.Mark(counters, state.Outage)
		if t.ordered != nil && t.ordered.keyVanished() {
			return true, errors.Join(fmt.Errorf("%s: a key that counted acknowledged jobs has vanished, and the others cannot be read: %w", t.name, err), marked)
		}
		return true, marked
	}
	if err := cmp.Or(t.holdKept(readings), t.revokeSetBack(readings)); err != nil {
		return true, err
	}
	if t.verifies {
		err = t.reportVanished(readings)
	} else {
		err = t.revokeVanished(readings)
	}
	if err != nil {
		return true, err
	}
	unproven, err := t.anyUnproven(readings)
	if err != nil {
		return true, err
	}
	t.unproven.Store(unproven)
	if halted { // the server answers, but may be about to be replaced
		return true, t.evidence.Mark(counters, state.Outage)
	}
	if t.evidence.Unfinished.Load() {
		lasting := slices.DeleteFunc(slices.Clone(counters), func(c state.Counter) bool { return !c.Lasting })
		brief := slices.DeleteFunc(counters, func(c state.Counter) bool { return c.Lasting })
		return true, errors.Join(t.evidence.Mark(lasting, state.Kept), t.evidence.Mark(brief, state.Checked))
	}
	err = t.evidence.Mark(counters, state.Checked)
	return err != nil, err
}

// gapsIf returns the gaps of the readings that match, by key. A counter without an acknowledged job has none.
func gapsIf(readings []reading, match func(reading) bool) map[string][]lanetrace.Gap {
	gaps := map[string][]lanetrace.Gap{}
	for _, r := range readings {
		if match(r) && r.Number > 0 {
			gaps[r.Key] = append(gaps[r.Key], r.gaps()...)
		}
	}
	return gaps
}

// missingIf returns the acknowledged lines that the matching readings do not count, and whose loss is not yet
// recorded.
func (t *server) missingIf(readings []reading, match func(reading) bool) (state.Set, error) {
	lines, _, err := t.evidence.LinesIn(gapsIf(readings, match))
	return lines, err
}

// revokeSetBack records the losses that readings prove, and returns them as a *submit.LossError.
func (t *server) revokeSetBack(readings []reading) error {
	lines, losing, err := t.evidence.LinesIn(gapsIf(readings, reading.setBack))
	if err != nil || lines.Count() == 0 {
		return err
	}

	// A failover that has set an older counter back has also lost the keys created after that. The run stops
	// here, so it must name the other losses too.
	setBack := false
	vanished, err := t.missingIf(readings, func(r reading) bool {
		setBack = setBack || r.setBack() && losing[r.Key]
		return r.fails() || setBack && r.vanished()
	})
	return cmp.Or(err, revoke(t.evidence, &submit.LossError{Target: t.name, Lines: lines.Union(vanished)}))
}

// revokeVanished is like revokeSetBack for the jobs whose keys have vanished.
func (t *server) revokeVanished(readings []reading) error {
	lines, err := t.missingIf(readings, reading.fails)
	return cmp.Or(err, revoke(t.evidence, &submit.LossError{Target: t.name, Lines: lines, Unproven: true}))
}

// reportVanished is like revokeVanished, but leaves the journal to the run, whose read-back may find
// the jobs. If the run is killed before that, the next audit misses the same keys.
func (t *server) reportVanished(readings []reading) error {
	lines, err := t.missingIf(readings, reading.fails)
	if err != nil || lines.Count() == 0 {
		return err
	}
	return &submit.LossError{Target: t.name, Lines: lines, Earlier: true, Unproven: true}
}

// revoke records loss in the journal and returns it, unless it has no lines.
func revoke(evidence *state.Evidence, loss *submit.LossError) error {
	if loss.Lines.Count() == 0 {
		return nil
	}
	loss.Earlier = true
	return errors.Join(loss, evidence.Revoke(loss.Lines))
}

// holdKept keeps later runs from resending, unasked, the jobs whose key has vanished since a run that
// stopped in good order. Workers may have had days to run them, and their ids have probably vanished too.
func (t *server) holdKept(readings []reading) error {
	lines, err := t.missingIf(readings, func(r reading) bool { return r.Status == state.Kept && r.fails() })
	return cmp.Or(err, t.evidence.Hold(lines))
}

// resendVanished makes this run resend the jobs with ids whose key has vanished, and returns their
// number.
func (t *server) resendVanished(readings []reading) (int64, error) {
	lines, err := t.missingIf(readings, func(r reading) bool { return r.Recreatable && r.fails() && r.Status != state.Kept })
	return lines.Count(), cmp.Or(err, t.evidence.Correct(state.Set{}, state.Set{}, lines))
}

// anyUnproven reports whether readings leave an acknowledged job at risk. A counter whose jobs were
// all revoked has none.
func (t *server) anyUnproven(readings []reading) (bool, error) {
	lines, err := t.missingIf(readings, reading.unproven)
	return lines.Count() > 0, err
}
