package queue

import "github.com/fdengine/fullduplex/jobs/wire"

// Usage is what a State holds.
type Usage struct {
	Unfinished   int   // waiting, delayed and running jobs
	PayloadBytes int64 // of unfinished and failed jobs
}

// Usage counts the jobs and their payloads.
func (s *State) Usage() (u Usage) {
	for _, j := range s.order {
		if j.state == waiting || j.state == running {
			u.Unfinished++
		}
		u.PayloadBytes += int64(len(j.payload))
	}
	return u
}

// CheckSubmit returns the refusal that q would get, or nil if it would create a job.
func (s *State) CheckSubmit(q wire.Submit) error {
	sum := hash(&q.Job)
	if j := s.jobs[q.ID]; j != nil && j.hash == sum {
		if s.version >= 3 { // however long the retention, mayBeForgotten must cover a retry of this submit
			j.seen = max(j.seen, min(wire.Millis(q.Since), s.now)-keepEnded)
		}
		return &wire.Refusal{Word: wire.Exists, Index: j.index}
	} else if j != nil {
		return wire.Refuse(wire.Conflict, "the id belongs to another job, of queue %q", j.queue.Name)
	}
	since := wire.Millis(q.Since)
	if since != 0 && s.mayBeForgotten(since) {
		return wire.Refuse(wire.Expired, "first sent so long ago that the job may have run and been forgotten; if it is new, check the clocks")
	}
	return nil
}
