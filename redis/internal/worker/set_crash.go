package worker

import "time"

// A job that crashes its process spends a try of each job beside it, and they all expire together. So a job whose last try
// has no outcome gets one more, and no other expired job runs beside that one. The job that causes the crashes then
// takes no other with it. A job that is new, or whose last try has had an outcome, is no suspect, and goes on.

// Suspicion is a kind of expired job.
type Suspicion uint8

const (
	NoSuspicion Suspicion = iota
	Suspect               // it has tries to spare
	LastTry
)

// isolation is a time in which a worker runs either one last try, or any number of suspects.
type isolation struct {
	kind    Suspicion
	holders int       // the steps that may take such jobs, and the jobs whose outcome is not stored
	began   time.Time // when the last holder joined
}

// isolateLocked returns the isolation in which the member's next step may take its expired jobs. If it returns nil, the
// end of the present one lines the member up again.
func (m *member) isolateLocked(now time.Time) *isolation {
	s := m.set
	switch present := s.mu.isolation; {
	case s.isolationEndedLocked(now):
		s.mu.isolation = &isolation{kind: m.expired}
	case present.kind == LastTry || m.expired == LastTry:
		if !m.yielded {
			m.yielded = true
			s.mu.yielded = append(s.mu.yielded, m)
		}
		return nil
	}

	s.mu.isolation.holders++
	s.mu.isolation.began = now
	return s.mu.isolation
}

// isolationEndedLocked also ends one whose jobs hang.
func (s *setWorker) isolationEndedLocked(now time.Time) bool {
	present := s.mu.isolation
	return present == nil || present.holders == 0 || now.Sub(present.began) >= s.aloneFor()
}

// releaseLocked ends one hold on an isolation, which may be nil. The caller must then assign the slots.
func (s *setWorker) releaseLocked(i *isolation) {
	if i != nil {
		i.holders--
		s.resumeYieldedLocked()
	}
}

// resumeYieldedLocked lines up the next member that waits for an isolation, if the last has ended. Left to their
// checks, they would all return together, and only one would get a job.
func (s *setWorker) resumeYieldedLocked() {
	for len(s.mu.yielded) > 0 && s.isolationEndedLocked(time.Now()) {
		m := s.mu.yielded[0]
		s.mu.yielded[0] = nil
		s.mu.yielded = s.mu.yielded[1:]
		m.yielded = false
		if m.expired != NoSuspicion {
			m.lineUpLocked()
			return
		}
	}
}
