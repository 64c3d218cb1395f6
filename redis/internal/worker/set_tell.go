package worker

import (
	"context"
	"time"

	"github.com/fdengine/fullduplex/internal/ctxtime"
)

// news is what a worker tells the set about a queue. The higher one includes the lower.
type news uint8

const (
	needsCheck news = iota + 1 // jobs were parked, and the check finds when they return
	hasJobs                    // another worker can start one now
)

// tellEvery is the least time between two messages of a worker.
const tellEvery = 50 * time.Millisecond

func (s *setWorker) noteLocked(name string, n news) {
	s.mu.news[name] = max(s.mu.news[name], n)
	signal(s.untold)
}

// takeNews returns the queues about which the worker has news.
func (s *setWorker) takeNews() (toCheck, withJobs []string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for name, n := range s.mu.news {
		if n == hasJobs {
			withJobs = append(withJobs, name)
		} else {
			toCheck = append(toCheck, name)
		}
	}
	clear(s.mu.news)
	return toCheck, withJobs
}

// tell sends the news until the worker stops.
func (s *setWorker) tell() {
	send := func(names []string, n news, to func(context.Context, ...string) error) (ok bool) {
		if len(names) == 0 || to(s.reserving, names...) == nil {
			return true
		}

		s.mu.Lock()
		defer s.mu.Unlock()
		for _, name := range names {
			s.noteLocked(name, n)
		}
		return false
	}

	for {
		select {
		case <-s.untold:
		case <-s.reserving.Done():
			return
		}

		toCheck, withJobs := s.takeNews()
		announced := send(withJobs, hasJobs, s.set.Announce)
		rechecked := send(toCheck, needsCheck, s.set.Recheck)
		if announced && rechecked {
			ctxtime.Sleep(s.reserving, tellEvery)
		} else {
			ctxtime.Sleep(s.reserving, reservePause)
		}
	}
}

// callForHelpLocked follows a turn. A backlog that this worker cannot start wakes another, which does the same. So it
// spreads at once. The queues of a long line are found by their checks.
func (m *member) callForHelpLocked(backlog bool) {
	heldBack := m.share.Capped() || m.share.Waits() && m.set.mu.slots.Waiting() == 1
	if backlog && heldBack && !m.wantsHelp {
		m.set.noteLocked(m.name, hasJobs)
	}
	m.wantsHelp = backlog && (m.wantsHelp || heldBack)
}

// takeUnserved returns the queues that this worker has found, and neither served nor passed on.
func (s *setWorker) takeUnserved() (names []string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, m := range s.mu.unserved {
		if m.unserved {
			m.unserved = false
			names = append(names, m.name)
		}
	}
	s.mu.unserved = nil
	return names
}

// handOver announces the queues in which a stopped worker has left jobs. If that fails, a routine check finds them.
func (s *setWorker) handOver(members []*member) {
	s.mu.Lock()
	for _, m := range members {
		if m.timer != nil {
			m.timer.Stop()
		}
		if m.share.Waits() || m.again || m.limited || m.yielded || !m.timerAt.IsZero() {
			s.noteLocked(m.name, hasJobs)
		}
	}
	s.mu.Unlock()

	toCheck, withJobs := s.takeNews()
	if names := append(withJobs, toCheck...); len(names) > 0 {
		ctx, cancel := context.WithTimeout(context.WithoutCancel(s.storing), checkWait)
		defer cancel()
		_ = s.set.Announce(ctx, names...)
	}
}
