package target

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/fdengine/fullduplex/jobs/state"
	"github.com/fdengine/fullduplex/jobs/submit"
	"github.com/fdengine/fullduplex/redis"
)

const (
	// A counter's TTL starts when its batch runs, which can be a batch's timeout before the
	// acknowledgment. Unacknowledged batches renew it. These are the ages between which it expires.
	counterMinAge = counterTTL - redis.MaxProducerTimeout
	counterMaxAge = 2 * counterTTL

	// probeTimeout limits reading a counter during a run or at its end.
	probeTimeout = 2 * time.Second
)

const unprovenWarning = "a key that tracks acknowledged batches has vanished, or has expired after an outage, " +
	"so acknowledged jobs may be missing; --verify checks that"

// Audit checks the jobs that earlier runs recorded in o.Evidence against their targets. It needs no
// replica, so call it before Open. The error contains a *submit.LossError for each target that has
// lost jobs, which are then revoked in the journal. warn is called for each target whose jobs are at
// risk and cannot be checked.
func Audit(ctx context.Context, specs []string, o Options, warn func(Part)) error {
	parsed, err := check(specs, o)
	if err != nil {
		return err
	}
	var errs []error
	for _, s := range parsed {
		if s.scheme == "redis" {
			errs = append(errs, s.audit(ctx, o, warn))
		}
	}
	return errors.Join(errs...)
}

func (s *spec) audit(ctx context.Context, o Options, warn func(Part)) (err error) {
	t, err := s.server(o)
	if err != nil {
		return err
	}
	counters := t.counters()
	if len(counters) == 0 {
		return nil
	}
	var readings []reading
	client, err := redis.Open(ctx, t.options)
	if err == nil {
		readings, err = readCounters(ctx, client, counters, true)
		err = errors.Join(err, closeAndWait(client))
	}
	if err != nil && ctx.Err() != nil {
		return err
	} else if err != nil {
		return errors.Join(connectError(t.name, err), t.evidence.Mark(counters, state.Outage))
	}
	if err := t.revokeLost(readings); err != nil {
		return err
	}
	if unproven, err := t.anyUnproven(readings); err != nil {
		return err
	} else if unproven {
		warn(Part{Name: t.name, Warning: unprovenWarning})
	}
	var found []state.Counter // a missing key keeps its warning until a run ends normally
	for _, r := range readings {
		if r.found {
			found = append(found, r.Counter)
		}
		if r.found && r.number > r.Number && !r.Recreatable { // jobs with ids are resent, not looked up
			t.evidence.Ahead(r.Counter, r.number)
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
	readings, err := readCounters(ctx, t.client, counters, false)
	halted := t.ordered != nil && t.ordered.isHalted()
	if errors.Is(err, context.Canceled) && !halted { // an interruption is no evidence about the server
		return true, nil
	} else if err != nil {
		return true, t.evidence.Mark(counters, state.Outage)
	}
	if err := t.revokeLost(readings); err != nil {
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
	err = t.evidence.Mark(counters, state.Checked)
	return err != nil, err
}

// counters returns the journal's counters for t whose keys may exist or deserve a warning.
func (t *server) counters() []state.Counter {
	if t.evidence == nil {
		return nil
	}
	return slices.DeleteFunc(t.evidence.Counters(t.name), func(c state.Counter) bool {
		return c.Status != state.Outage && age(c) > counterMaxAge
	})
}

func age(c state.Counter) time.Duration { return time.Since(time.Unix(c.Time, 0)) }

// revokeLost records the losses that readings prove, and returns them as a *submit.LossError.
func (t *server) revokeLost(readings []reading) error {
	var lost state.Set
	for _, r := range readings {
		// A failover that has set an older counter back has also lost the keys created after that.
		if r.kept() >= r.Number || !r.found && (lost.Count() == 0 || !r.vanished()) {
			continue
		}
		lines, err := t.evidence.LinesAfter(r.Key, r.kept())
		if err != nil {
			return err
		}
		lost = lost.Union(lines)
	}
	if lost.Count() == 0 {
		return nil
	}
	return errors.Join(&submit.LossError{Target: t.name, Lines: lost, Earlier: true}, t.evidence.Revoke(lost))
}

// anyUnproven reports whether readings leave an acknowledged job at risk. A counter whose jobs were
// all revoked has none.
func (t *server) anyUnproven(readings []reading) (bool, error) {
	for _, r := range readings {
		if !r.unproven() {
			continue
		}
		if lines, err := t.evidence.LinesAfter(r.Key, 0); err != nil || lines.Count() > 0 {
			return true, err
		}
	}
	return false, nil
}

// reading is a counter together with the value of its key, which is a producer's lane or that of an
// idCounter.
type reading struct {
	state.Counter
	found, denied    bool
	number, previous int64
}

// kept returns the position up to which the server has the counter's acknowledged jobs.
func (r reading) kept() int64 {
	if r.number > r.Number { // an unacknowledged batch has run, perhaps after a failover
		return r.previous
	}
	return r.number
}

// vanished reports whether the key is missing although it cannot have expired.
func (r reading) vanished() bool { return !r.found && !r.denied && age(r.Counter) < counterMinAge }

// unproven reports whether there is reason to suspect a loss that the key can no longer prove.
func (r reading) unproven() bool {
	return r.Status == state.Outage && !r.found || r.Status == state.Unchecked && r.vanished()
}

// readCounters reads the keys of counters. It waits through an outage only if wait is set.
func readCounters(ctx context.Context, client *redis.Client, counters []state.Counter, wait bool) ([]reading, error) {
	readings := make([]reading, len(counters))
	return readings, inParallel(len(counters), func(i int) error {
		r, get := &readings[i], new(retryingCmd)
		r.Counter = counters[i]
		if get.Reset("GET").Arg(r.Key); !wait {
			get.FailFast().WithTimeout(probeTimeout)
		}
		err := client.Do(ctx, get)
		if r.denied = denied(err); r.denied { // a run without --idempotent need not have that permission
			return nil
		} else if err != nil {
			return err
		}
		value, err := get.Text()
		if err == nil {
			_, err = fmt.Sscanf(value, "%d %d", &r.number, &r.previous)
		}
		// The script for jobs with ids recreates a missing key, which proves as little as its absence.
		recreated := r.Recreatable && r.number > r.Number && r.previous == 0
		r.found = err == nil && !recreated
		return nil
	})
}
