package queue

import (
	"github.com/fdengine/fullduplex/jobs/wire"
)

// submit creates a job and returns its index.
func (s *State) submit(q wire.Submit) (uint64, error) {
	sum, since := hash(&q.Job), wire.Millis(q.Since)
	if err := s.checkSubmit(&q, sum); err != nil {
		// Advance j.seen, so that a retry of this submit is still recognized as a possible
		// duplicate after the job is deleted, whatever the retention period. See mayBeForgotten.
		if j := s.find(q.ID); j != nil && j.hash == sum && s.version >= 3 {
			s.willChange(j).seen = max(j.seen, min(since, s.now)-keepEnded)
		}
		return 0, err
	}
	s.last++
	j := newJob(&wire.Record{Job: q.Job, Index: s.last})
	j.hash, j.submitted = sum, s.stamp()
	s.setValue(j, payload, q.Payload)
	if s.version >= 2 {
		j.seen = min(since, s.now+clockSkew)
	}
	if j.tries == 0 {
		j.tries = defaultTries
	}
	if j.backoff == 0 {
		j.backoff = defaultBackoff
	}
	if q.Replace == "" {
		s.add(j, q.Queue)
	} else {
		s.replace(j, &q)
	}
	j.queue.Submitted++
	s.readyAt(j, j.view().due)
	return j.index, nil
}

// Special values for the retry delay after a failed run, which is otherwise in milliseconds.
const (
	byBackoff = -1
	noRetry   = -2
)

func (s *State) finish(q wire.Finish, delay int64, reason string) error {
	if j := s.find(q.ID); j != nil && q.Token != 0 && j.view().reportedToken == q.Token && q.Failed == (j.state != done) {
		return nil // a repeated request whose first reply was lost
	}
	j, err := s.leased(q.ID, q.Token)
	if err != nil {
		return err
	}
	s.detach(j)
	j.edit().reportedToken, j.edit().token = q.Token, 0
	s.setValue(j, output, q.Output)
	if !q.Failed {
		j.queue.Done++
		s.end(j, done)
		return nil
	}
	s.failRun(j, q.Output, delay, reason)
	return nil
}

// failRun records a failed run and schedules the next try. It fails the job instead if delay is
// noRetry or no tries are left.
func (s *State) failRun(j *job, output []byte, delay int64, reason string) {
	s.countFailure(j, output, reason)
	if delay == noRetry || j.runs >= j.tries {
		s.end(j, failed)
		return
	}
	if delay != byBackoff {
		j.edit().due = s.now + delay
		s.readyAt(j, j.view().due)
		return
	}
	pause := int64(j.backoff)
	for n := int16(1); n < j.runs && pause < maxBackoff; n++ {
		pause *= 2
	}
	j.edit().due = s.now + min(pause, maxBackoff)
	s.setTimer(j, waiting, j.view().due)
}

func (s *State) cancel(id string) error {
	j := s.willChange(s.find(id))
	switch {
	case j == nil:
		return wire.Refuse(wire.NoJob, "")
	case j.state == done:
		return wire.Refuse(wire.Ended, "the job is done")
	case j.state != canceled:
		s.detach(j)
		s.end(j, canceled)
	}
	return nil
}

func (s *State) retry(id string) error {
	j := s.willChange(s.find(id))
	switch {
	case j == nil:
		return wire.Refuse(wire.NoJob, "")
	case j.state != failed:
		return wire.Refuse(wire.Ended, "only a failed job can be retried, this one is %s", names[j.state])
	}
	s.detach(j)
	j.runs, j.edit().token = 0, 0
	s.setFailingSince(j, 0)
	s.ready(j)
	return nil
}

func (s *State) snooze(q wire.Snooze) error {
	if j := s.find(q.ID); j != nil && q.Token != 0 && j.view().reportedToken == q.Token && j.state != done {
		return nil // a repeated request whose first reply was lost
	}
	j, err := s.leased(q.ID, q.Token)
	if err == nil {
		j.edit().reportedToken, j.edit().snoozed = q.Token, s.version >= 5 && q.Delay > 0
		s.releaseLease(j, s.now+q.Delay.Milliseconds())
	}
	return err
}

// releaseLease ends the job's latest lease without counting it as a try. The job waits until due.
func (s *State) releaseLease(j *job, due int64) {
	s.detach(j)
	d := j.edit()
	d.token = 0
	d.unconfirmed = false
	d.due = due
	j.runs--
	if j.runs == 0 { // no counted run is left, so clear any failure that this lease's expiry recorded
		s.setFailingSince(j, 0)
	}
	s.readyAt(j, due)
}

func (s *State) reschedule(q wire.Reschedule) error {
	j, due := s.willChange(s.find(q.ID)), max(wire.Millis(q.Due), s.now)
	switch {
	case j == nil:
		return wire.Refuse(wire.NoJob, "")
	case j.state != waiting:
		return wire.Refuse(wire.Ended, "only a waiting job can be rescheduled, this one is %s", names[j.state])
	case j.in == readyList && due == s.now:
		return nil
	}
	s.detach(j) // an expired lease must not resume before the new time
	d := j.edit()
	d.token = 0
	d.due = due
	d.rescheduled = true
	s.readyAt(j, due)
	return nil
}
