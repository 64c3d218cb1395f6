package queue

import (
	"fmt"
	"time"
)

// resume shifts relative timers across an outage or clock jump, forward or backward, as if no time
// had passed. Due times chosen by submitters are absolute and do not change.
//
// It visits only the running jobs, since a pass over all jobs can take so long that it is the next
// outage. If the clock went back, it visits the delayed jobs too. The outage that this may cause
// moves the clock forward, and so is the last.
func (s *State) resume(now int64) {
	gap := now - s.now
	s.outages += gap
	s.updateTimers(runningList, func(j *job) { j.at = max(j.at+gap, now+leaseGrace) })
	if gap < 0 {
		s.updateTimers(delayedList, func(j *job) {
			if j.hasRelativeDue() { // a backoff or snooze may end early, but must not grow
				j.at += gap
				j.edit().due = j.at
			}
		})
	}
	s.shiftDeadlines(now)
	if gap < -clockSkew {
		s.rewound = max(s.rewound, s.now+clockSkew)
	}
}

func (j *job) hasRelativeDue() bool {
	d := j.view()
	return (j.runs > 0 || d.started != 0) && !d.rescheduled
}

// mayBeForgotten reports whether a submit with an unknown job id may repeat a job that has already
// run and was deleted after its retention period. The since argument is the time at which the
// client first sent the submit.
func (s *State) mayBeForgotten(since int64) bool {
	old := since < s.now-keepEnded
	switch {
	case s.version < 2:
		return old
	case s.now < s.rewound+clockSkew && max(since-s.now, s.now-since) < clockSkew:
		// The clock was recently set back, so s.horizon, the upper bound on the submit times of
		// deleted jobs, may lie in the future. Trusting it would refuse every new job until real
		// time caught up.
		return false
	case old: // the submit may have got an EXISTS reply at any time while the job was retained
		return since <= s.horizon+keepEnded
	}
	return since <= s.horizon
}

// maxIdle is the longest time between log entries, in milliseconds, while timers are pending. An
// outage is measured from the previous entry, so this bounds the idle time that is counted as part
// of it.
const maxIdle = 10 * 1000

// Overdue reports whether an entry without requests is needed to advance the timers.
func (s *State) Overdue(now time.Time) bool {
	ms := now.UnixMilli()
	first, at := s.firstTimer()
	timerDue := first != nil && at <= ms
	idle := first != nil && ms-s.now > maxIdle
	return timerDue || idle || s.refillDue(ms)
}

// Fence raises future indexes and fencing tokens above any that were issued after this State was
// saved. It restarts the sequence at the current time in microseconds. No cluster issues a million
// numbers per second, and the result still fits a JSON number exactly.
func (s *State) Fence(now time.Time) error {
	if now.UnixMicro() <= int64(s.last) {
		return fmt.Errorf("the clock is earlier than the last restore (%s), so fencing tokens could repeat: set the clock",
			time.UnixMicro(int64(s.last)).UTC().Format(time.RFC3339))
	}
	s.last = uint64(now.UnixMicro())
	return nil
}
