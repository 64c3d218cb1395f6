package queue

import "github.com/fdengine/fullduplex/jobs/wire"

// Usage measures the jobs that a State holds.
type Usage struct {
	Unfinished   int   // waiting, delayed and running jobs
	PayloadBytes int64 // total payload size of unfinished and failed jobs
}

// Usage returns the current usage in constant time.
func (s *State) Usage() Usage { return Usage{Unfinished: s.unfinished, PayloadBytes: s.bytes[payload]} }

// CheckSubmit returns the refusal that q would get, or nil if it would create a job.
func (s *State) CheckSubmit(q wire.Submit) error { return s.checkSubmit(&q, hash(&q.Job)) }

func (s *State) checkSubmit(q *wire.Submit, sum uint64) error {
	if j := s.find(q.ID); q.Replace != "" {
		if err := s.checkReplace(j, q, sum); err != nil {
			return err
		}
	} else if j != nil {
		return j.duplicate(sum)
	}
	if since := wire.Millis(q.Since); since != 0 && s.mayBeForgotten(since) {
		return wire.Refuse(wire.Expired, "first sent so long ago that the job may have run and been forgotten; if it is new, check the clocks")
	}
	return nil
}

// duplicate returns the refusal for a submit that reuses j's id: EXISTS if sum matches j's hash,
// and CONFLICT otherwise.
func (j *job) duplicate(sum uint64) error {
	if j.hash == sum {
		return &wire.Refusal{Word: wire.Exists, Index: j.index, State: names[j.state]}
	}
	return wire.Refuse(wire.Conflict, "the id belongs to another job, of queue %q", j.queue.Name)
}
