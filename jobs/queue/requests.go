package queue

import (
	"bytes"

	"github.com/fdengine/fullduplex/jobs/wire"
)

// submit returns the index of the new job.
func (s *State) submit(q wire.Submit) (uint64, error) {
	sum := hash(&q.Job)
	if j := s.jobs[q.ID]; j != nil && j.hash == sum {
		if s.version >= 3 { // however long the retention, mayBeForgotten must cover a retry of this submit
			j.seen = max(j.seen, min(wire.Millis(q.Since), s.now)-keepEnded)
		}
		return 0, &wire.Refusal{Word: wire.Exists, Index: j.index}
	} else if j != nil {
		return 0, wire.Refuse(wire.Conflict, "the id belongs to another job, of queue %q", j.queue.Name)
	}
	since := wire.Millis(q.Since)
	if since != 0 && s.mayBeForgotten(since) {
		return 0, wire.Refuse(wire.Expired, "first sent so long ago that the job may have run and been forgotten; if it is new, check the clocks")
	}
	s.last++
	j := newJob(&wire.Record{Job: q.Job, Index: s.last})
	j.payload, j.hash = bytes.Clone(q.Payload), sum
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
	if j.due > s.now {
		s.timer(j, waiting, j.due)
	} else {
		s.ready(j)
	}
	return j.index, nil
}

func (s *State) finish(q wire.Finish, final bool) error {
	if j := s.jobs[q.ID]; j != nil && q.Token != 0 && j.spoken == q.Token && q.Failed == (j.state != done) {
		return nil // the reply to the first one was lost
	}
	j, err := s.leased(q.ID, q.Token)
	if err != nil {
		return err
	}
	s.detach(j)
	j.spoken, j.token = q.Token, 0
	j.output = bytes.Clone(q.Output)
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
	j.due = s.now + min(pause, maxBackoff)
	s.timer(j, waiting, j.due)
}

func (s *State) cancel(id string) error {
	j := s.jobs[id]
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
	j := s.jobs[id]
	switch {
	case j == nil:
		return wire.Refuse(wire.NoJob, "")
	case j.state != failed:
		return wire.Refuse(wire.Ended, "only a failed job can be retried, this one is %s", names[j.state])
	}
	s.detach(j)
	j.runs, j.token = 0, 0
	s.ready(j)
	return nil
}
