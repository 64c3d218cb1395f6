package queue

import (
	"github.com/fdengine/fullduplex/jobs/wire"
)

// submit returns the index of the new job.
func (s *State) submit(q wire.Submit) (uint64, error) {
	sum, since := hash(&q.Job), wire.Millis(q.Since)
	if err := s.checkSubmit(&q, sum); err != nil {
		// However long the retention, mayBeForgotten must cover a retry of this submit.
		if j := s.find(q.ID); j != nil && j.hash == sum && s.version >= 3 {
			s.willChange(j).seen = max(j.seen, min(since, s.now)-keepEnded)
		}
		return 0, err
	}
	s.last++
	j := newJob(&wire.Record{Job: q.Job, Index: s.last})
	j.hash = sum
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
	s.add(j, q.Queue)
	j.queue.Submitted++
	if due := j.view().due; due > s.now {
		s.timer(j, waiting, due)
	} else {
		s.ready(j)
	}
	return j.index, nil
}

func (s *State) finish(q wire.Finish, final bool) error {
	if j := s.find(q.ID); j != nil && q.Token != 0 && j.view().spoken == q.Token && q.Failed == (j.state != done) {
		return nil // the reply to the first one was lost
	}
	j, err := s.leased(q.ID, q.Token)
	if err != nil {
		return err
	}
	s.detach(j)
	j.edit().spoken, j.edit().token = q.Token, 0
	s.setValue(j, output, q.Output)
	if !q.Failed {
		j.queue.Done++
		s.end(j, done)
		return nil
	}
	s.failRun(j, final)
	return nil
}

// failRun schedules the next try, unless the failure is final or none is left.
func (s *State) failRun(j *job, final bool) {
	j.queue.Failures++
	if final || j.runs >= j.tries {
		s.end(j, failed)
		return
	}
	pause := int64(j.backoff)
	for n := int16(1); n < j.runs && pause < maxBackoff; n++ {
		pause *= 2
	}
	j.edit().due = s.now + min(pause, maxBackoff)
	s.timer(j, waiting, j.view().due)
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
	s.ready(j)
	return nil
}
