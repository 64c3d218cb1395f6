package worker

import (
	"context"
	"log/slog"
	"time"

	"github.com/fdengine/fullduplex/redis/internal/fairshare"
)

// setTry is a job of a set, from its take until its outcome is stored.
type setTry struct {
	member    *member
	batch     *setBatch
	terms     Terms
	isolation *isolation // nil unless the job had expired
	stale     bool       // its take was so slow that it may have expired
	share     fairshare.Run
	began     time.Time
	call      handlerCall

	outcome    Outcome
	storing    context.Context // for the outcome
	endStoring context.CancelFunc
}

// beginTriesLocked ends the turn of a step, if it had one, and returns the jobs to start.
func (m *member) beginTriesLocked(step *sentStep, stepped Stepped, now time.Time) []*setTry {
	if !step.turn {
		return nil
	}

	s, jobs := m.set, stepped.Jobs
	m.inTurn = false
	started, charged := s.mu.slots.Begin(&m.share, len(jobs), stepped.Ready, now)
	s.running.Add(len(jobs))
	if m.tries == nil && len(jobs) > 0 {
		m.tries = map[*setTry]struct{}{}
	}

	tries := make([]*setTry, len(jobs))
	batch := &setBatch{member: m, tries: tries[:started], running: started}
	for i, job := range jobs {
		t := &setTry{member: m, batch: batch, stale: now.Sub(step.sent) > s.TTR/3, share: fairshare.Run{Charged: charged}, outcome: Outcome{Job: job}}
		if job.Origin() == Expired && step.isolation != nil {
			t.isolation = step.isolation
			t.isolation.holders++
		}
		m.tries[t] = struct{}{}
		tries[i] = t
	}

	// Their slots were lent to other queues while the server did not answer.
	for _, t := range tries[started:] {
		t.outcome.Ending = HandedBack
		m.queueOutcomesLocked(t)
	}
	return tries[:started]
}

func (t *setTry) run() {
	s, job := t.member.set, t.outcome.Job
	t.terms = job.Terms()
	if t.terms.Tries == 0 {
		t.terms.Tries = s.Tries
	}
	if t.terms.Timeout == 0 {
		t.terms.Timeout = s.Timeout
	}

	if r, ok := t.reasonNotToRun(); ok {
		t.finish(r)
		return
	}
	t.began = time.Now()
	t.call = handlerCall{runner: s.runner, reporter: t.member.queue, job: job, timeout: t.terms.Timeout, owner: t}
	t.call.run()
}

func (t *setTry) reasonNotToRun() (_ result, ok bool) {
	s, job := t.member.set, t.outcome.Job
	if t.stale {
		if err := job.Touch(s.reading); err != nil && t.member.queue.Classify(err) == Lost {
			return result{lost: true, reason: "the reply that carried it has taken too long"}, true
		}
	}
	if t.isEarly() {
		return result{pause: pause{chosen: true, snooze: true}, reason: "it is not due"}, true
	}
	if r, ok := s.reasonNotToRun(job, t.terms.Tries); ok || t.terms.Fault == nil {
		return r, ok
	}
	return resultOf(t.terms.Fault), true
}

func (t *setTry) isEarly() bool { return !t.terms.Due.IsZero() && time.Now().Before(t.terms.Due) }

// finish frees the job's slot, and leaves its outcome to the member's next step.
func (t *setTry) finish(r result) {
	m, s := t.member, t.member.set
	t.share.Handled = !t.began.IsZero()
	if t.share.Handled {
		t.share.Took = time.Since(t.began)
		t.share.TimedOut = t.terms.Timeout > 0 && t.share.Took >= t.terms.Timeout
	}
	t.decide(r)

	s.mu.Lock()
	s.mu.slots.End(&m.share, t.share)
	s.mu.heldSince = time.Time{}
	t.batch.endLocked(t)
	s.mu.Unlock()
}

// decide sets and logs the outcome. It can call the user's Backoff.
func (t *setTry) decide(r result) {
	s, reporter := t.member.set, t.member.queue
	o := &t.outcome
	o.Ending, o.Exhausted = r.ending(o.Job.Deliveries(), t.terms.Tries)
	o.Reason = r.reason

	switch o.Ending {
	case Abandoned:
		logLost(reporter, o.Job, o.Reason)
	case GivenUp:
		logGivingUp(reporter, o.Job, o.Reason)
	case Retried:
		o.Delay = s.delayOf(o.Job, r, reporter)
		logFailure(reporter, o.Job, o.Delay, o.Reason)
	case Postponed:
		o.Delay = s.capped(r.pause.delay)
		if !t.share.Handled { // MaxPause would only have it parked again
			o.Delay = max(time.Until(t.terms.Due), 0)
		}
	}
}

// queueOutcomesLocked leaves the outcomes of tries that have ended to the member's next step.
func (m *member) queueOutcomesLocked(tries ...*setTry) {
	for _, t := range tries {
		if t.outcome.Ending == Abandoned {
			m.set.mu.slots.Stored(&m.share, 1, false)
			m.endTryLocked(t)
			continue
		}

		t.storing, t.endStoring = m.set.storeContext()
		m.outcomes = append(m.outcomes, t)
		m.stepLocked()
	}
}

// report logs the last result of storing the outcome.
func (t *setTry) report(err error) {
	t.endStoring()
	o, reporter := &t.outcome, t.member.queue
	switch {
	case err == nil:
	case reporter.Classify(err) == Lost:
		logLost(reporter, o.Job, o.Reason)
	default:
		if o.Ending == GivenUp {
			t.member.set.givenUp.keep(o.Job.Key(), o.Reason)
		}
		reporter.Log(slog.LevelError, "the outcome of a job was not stored", "id", o.Job.ID(), "reason", err)
	}
}

// endTryLocked forgets a try that is over. If its job returns, a timer awaits that, and a check finds it for the
// other workers.
func (m *member) endTryLocked(t *setTry) {
	s := m.set
	delete(m.tries, t)
	s.releaseLocked(t.isolation)
	s.running.Done()

	switch t.outcome.Ending {
	case Retried, Postponed:
		const rounding = 3 * time.Millisecond // the server's
		m.lineUpAfterLocked(min(t.outcome.Delay, 2*keepMember) + rounding)
		s.noteLocked(m.name, needsCheck)
	case HandedBack:
		s.noteLocked(m.name, hasJobs)
	}
}
