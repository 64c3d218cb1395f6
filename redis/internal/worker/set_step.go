package worker

import (
	"context"
	"slices"
	"time"

	"github.com/fdengine/fullduplex/internal/ctxtime"
)

// A member has one step at a time. It stores all outcomes that wait, and takes jobs for the slots of its turn if it
// has one. So a queue with a backlog needs one round trip for each batch of jobs.

// rescanEvery is the time between two takes of a member that also look for expired jobs.
const rescanEvery = time.Second

// sentStep is a Step with what the member needs to apply its result.
type sentStep struct {
	Step
	ctx       context.Context
	tries     []*setTry  // those of its outcomes
	isolation *isolation // nil without May
	turn      bool
	shard     *shard
	sent      time.Time
}

// run sends the member's steps until it needs none.
func (m *member) run() {
	s := m.set
	defer s.running.Done()
	for failures := 0; ; {
		step := m.nextStep()
		if step == nil {
			return
		}

		stepped, err := m.queue.Step(step.ctx, &step.Step)
		stuck := m.settle(step, stepped, err)
		if !stuck {
			failures = 0
			continue
		}

		// Only outcomes race with their job's redelivery.
		failures++
		pause := storePause
		if len(step.tries) == 0 && failures > 1 {
			pause = reservePause
		}
		ctxtime.Sleep(step.ctx, pause)
	}
}

// nextStep returns the member's next step, or nil if its goroutine must end.
func (m *member) nextStep() *sentStep {
	s := m.set
	s.mu.Lock()
	defer s.mu.Unlock()
	m.inDoubt = m.inDoubt && (s.storing.Err() == nil || len(m.outcomes) > 0)
	if len(m.outcomes) == 0 && !m.inTurn && !m.inDoubt {
		m.stepping = false
		return nil
	}

	step := &sentStep{ctx: s.reading, tries: m.outcomes, turn: m.inTurn, shard: m.shard, sent: time.Now()}
	if m.inDoubt { // handing its jobs back is worth as long a stop as an outcome
		step.ctx = s.storing
	}
	m.outcomes = nil
	step.Outcomes = make([]*Outcome, len(step.tries))
	for i, t := range step.tries {
		step.Outcomes[i] = &t.outcome
		step.ctx = t.storing // the last one ends last
	}
	step.DoubtSince = m.doubtSince
	step.RoundTrip = m.roundTrip
	step.Latency = s.mu.slots.RoundTrip
	if s.reserving.Err() == nil {
		step.Want = m.share.Granted()
	}
	if step.Want > 0 {
		m.planTakeLocked(step)
	}

	if step.May != NoSuspicion || !step.DoubtSince.IsZero() {
		for t := range m.tries {
			step.Held = append(step.Held, t.outcome.Job)
		}
	}
	s.beginStepLocked(m, step.shard)
	return step
}

// planTakeLocked says which jobs a step takes.
func (m *member) planTakeLocked(step *sentStep) {
	m.again = false
	step.First = m.first
	if !step.DoubtSince.IsZero() { // the jobs that it hands back keep their order
		step.First = Parked
	}
	step.TidyIfEmpty = m.roundTrip == 0
	if m.expired != NoSuspicion {
		step.isolation = m.isolateLocked(step.sent)
	}
	if step.isolation != nil {
		step.May = m.expired
	}

	step.Rescan = step.May != NoSuspicion || step.sent.Sub(m.rescannedAt) >= rescanEvery
	if step.Rescan {
		m.rescannedAt = step.sent
	}
}

// settle applies the result of a step, and starts its jobs. It reports whether the next step must pause first.
func (m *member) settle(step *sentStep, stepped Stepped, err error) (stuck bool) {
	s := m.set
	temporary := err != nil && m.queue.Classify(err) == Temporary
	if err != nil && len(step.tries) == 0 {
		s.warn(err, "cannot take the jobs of a queue", "queue", m.name)
	}
	over, waiting, stuck := m.sortOutcomes(step, stepped, err)

	s.mu.Lock()
	now := time.Now()
	m.steppedAt = now
	s.endStepLocked(m, step.shard, !temporary)
	m.outcomes = append(waiting, m.outcomes...)
	s.mu.slots.Stored(&m.share, len(over), stuck)
	for _, t := range over {
		m.endTryLocked(t)
	}

	started := m.beginTriesLocked(step, stepped, now)
	if err == nil {
		m.learnLocked(step, stepped, now)
	} else {
		m.pauseLocked(step, stepped.InDoubt, temporary)
	}
	s.releaseLocked(step.isolation)
	s.assignLocked()

	if err == nil && step.turn {
		m.callForHelpLocked(stepped.Ready)
	}
	stuck = stuck || m.inDoubt
	s.mu.Unlock()

	if len(started) < step.Want {
		signal(s.ended)
	}
	if len(started) > 0 {
		s.next.start(started[0].batch)
	}
	return stuck
}

// sortOutcomes logs the results of a step's outcomes. It returns the tries that are over, those that need a
// further step, and whether one of those has failed.
func (m *member) sortOutcomes(step *sentStep, stepped Stepped, err error) (over, waiting []*setTry, stuck bool) {
	over = step.tries[:0]
	for i, t := range step.tries {
		result := err
		if i < len(stepped.Results) {
			result = stepped.Results[i]
		} else if err == nil {
			waiting = append(waiting, t)
			continue
		}

		if result == nil || m.queue.Classify(result) != Temporary || t.storing.Err() != nil {
			t.report(result)
			over = append(over, t)
			continue
		}
		t.outcome.Repeated = t.outcome.Repeated || err != nil
		waiting = append(waiting, t)
		stuck = true
		m.set.warn(result, "cannot store the outcome of a job yet", "queue", m.name, "id", t.outcome.Job.ID())
	}
	return over, waiting, stuck
}

// learnLocked records what a step has found, and lines the member up if its queue has further jobs.
func (m *member) learnLocked(step *sentStep, stepped Stepped, now time.Time) {
	s := m.set
	m.limited = stepped.Limited
	m.missing = stepped.Missing
	m.inDoubt = false
	m.doubtSince = time.Time{}
	m.pauseEnd = time.Time{}
	m.roundTrip = now.Sub(step.sent)
	s.noteRoundTripLocked(m.roundTrip)
	if stepped.Parked {
		s.noteLocked(m.name, needsCheck)
	}
	if step.Rescan {
		m.expired = stepped.Expired
	}

	if step.Want == 0 {
		if !step.DoubtSince.IsZero() {
			m.first = Parked
		}
		if m.again || m.limited {
			m.lineUpLocked()
		}
		return
	}

	// Due and new jobs take turns.
	m.first = 0
	if slices.ContainsFunc(stepped.Jobs, func(j SetJob) bool { return j.Origin() == Unread }) {
		m.first = Parked
	} else if len(stepped.Jobs) > 0 {
		m.first = Unread
	}

	// Of the workers whose timers end together, only the one that gets the job goes on.
	if stepped.Wait > 0 && (len(stepped.Jobs) > 0 || !m.timed) {
		m.lineUpAfterLocked(stepped.Wait)
	}
	m.timed = false
	if stepped.Ready || m.again || m.expired != NoSuspicion && !m.yielded {
		m.lineUpLocked()
	}
}

// noteRoundTripLocked follows the shortest round trips, since the longer ones have waited for other commands.
func (s *setWorker) noteRoundTripLocked(d time.Duration) {
	if known := s.mu.slots.RoundTrip; known > 0 {
		d = min(d, known+known/32)
	}
	s.mu.slots.RoundTrip = d
}

// pauseLocked keeps a member out of the line after a failed step. A successful one or a check ends that.
func (m *member) pauseLocked(step *sentStep, inDoubt, temporary bool) {
	if step.Want > 0 && m.doubtSince.IsZero() {
		m.doubtSince = step.sent
	}
	m.inDoubt = temporary && (m.inDoubt || inDoubt && step.Want > 0)

	pause := refusedDelay
	if temporary {
		pause = reservePause
	}
	m.pauseEnd = time.Now().Add(pause)
	m.again = m.again || step.turn || m.share.Waits()
	m.set.mu.slots.Leave(&m.share)
}
