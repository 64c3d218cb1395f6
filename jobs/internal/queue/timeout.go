package queue

import (
	"cmp"
	"fmt"
)

// deadline limits the duration of a run, however often its lease is renewed. Few jobs have a
// deadline at any time, so it is not a field of job.
type deadline struct{ timeout, grace, at int64 }

// startRun sets the run's deadline from the job's timeout or the lease's, whichever is shorter,
// plus the grace period that the worker needs to stop the run.
func (s *State) startRun(j *job, timeout, grace int64) {
	own := int64(j.view().timeout)
	timeout = min(cmp.Or(timeout, own), cmp.Or(own, timeout))
	if timeout > 0 {
		s.deadlines[j.id] = deadline{timeout, grace, s.now + timeout + grace + timeoutGrace}
	}
}

// restartRun restarts the deadline of a leased job whose run turns out not to have begun yet.
func (s *State) restartRun(j *job) {
	d := s.deadlines[j.id]
	s.startRun(j, d.timeout, d.grace)
}

func (s *State) timedOut(j *job) bool {
	d, ok := s.deadlines[j.id]
	return ok && d.at <= s.now
}

// timeOut fails the run and invalidates its token.
func (s *State) timeOut(j *job) {
	reason := fmt.Appendf(nil, "run timed out after %v", duration(s.deadlines[j.id].timeout))
	s.setValue(j, output, reason)
	s.detach(j)
	j.edit().token = 0
	s.failRun(j, reason, byBackoff, "")
}

// shiftDeadlines moves the run deadlines after an outage or a clock jump, so that each run keeps
// the time that it had left, and has at least leaseGrace.
func (s *State) shiftDeadlines(now int64) {
	for id, d := range s.deadlines {
		s.deadlines[id] = deadline{d.timeout, d.grace, now + max(d.at-s.now, leaseGrace)}
	}
}
