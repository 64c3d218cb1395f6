package server

import (
	"container/list"

	"github.com/fdengine/fullduplex/jobs/internal/queue"
)

// spareLeases is how many more waiters are woken than a queue has jobs. They get the jobs that are
// being committed meanwhile.
const spareLeases = 3

// waiter is a LEASE that waits for work in some queues.
type waiter struct {
	woken  chan struct{}
	places map[string]*list.Element // the waiter's element in each queue's list; guarded by the server's lock
}

func (s *Server) enterLocked(queues []string) *waiter {
	w := &waiter{make(chan struct{}, 1), make(map[string]*list.Element, len(queues))}
	for _, name := range queues {
		if s.mu.waiting[name] == nil {
			s.mu.waiting[name] = list.New()
		}
		if w.places[name] == nil {
			w.places[name] = s.mu.waiting[name].PushBack(w)
		}
	}
	return w
}

// wakeLocked wakes only the oldest waiter of a queue, so that one job does not wake a thousand
// workers. When that waiter leaves, it wakes the next one if work remains.
func (s *Server) wakeLocked(name string) {
	if all := s.mu.waiting[name]; all != nil {
		w := all.Front().Value.(*waiter)
		select {
		case w.woken <- struct{}{}:
		default: // already woken through another of its queues
		}
		s.leaveLocked(name, w)
	}
}

func (s *Server) leaveLocked(name string, w *waiter) {
	place, all := w.places[name], s.mu.waiting[name]
	if place == nil {
		return
	}
	delete(w.places, name)
	all.Remove(place)
	if all.Len() == 0 {
		delete(s.mu.waiting, name)
	}
}

func isClosed(c <-chan struct{}) bool {
	select {
	case <-c:
		return true
	default:
		return false
	}
}

// activeLease is an unanswered LEASE that has a request id.
type activeLease struct {
	superseded chan struct{}
	limit      int // largest reply that its client accepts; 0 = any
}

// replyLimit implements node.Options.ReplyLimit.
func (s *Server) replyLimit(id string) int {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.mu.leases[id].limit
}

// register records a LEASE under its request id. It wakes an earlier LEASE with the same id by
// closing its superseded channel, since the client has abandoned that connection. done removes the
// record.
func (s *Server) register(id string, limit int) (superseded chan struct{}, done func()) {
	if id == "" {
		return nil, func() {}
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if earlier := s.mu.leases[id].superseded; earlier != nil {
		close(earlier)
	}
	superseded = make(chan struct{})
	s.mu.leases[id] = activeLease{superseded, limit}
	return superseded, func() {
		s.mu.Lock()
		defer s.mu.Unlock()
		if s.mu.leases[id].superseded == superseded {
			delete(s.mu.leases, id)
		}
	}
}

// demand counts the LEASE requests for a queue that are on their way through the log.
type demand struct{ leases, jobs int }

// addDemand changes the demand for the queues. It returns the most jobs that were already requested
// from one of them.
func (s *Server) addDemand(queues []string, change demand) (ahead int) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, name := range queues {
		d := s.mu.demand[name]
		ahead = max(ahead, d.jobs)
		d = demand{d.leases + change.leases, d.jobs + change.jobs}
		if d.leases == 0 {
			delete(s.mu.demand, name)
		} else {
			s.mu.demand[name] = d
		}
	}
	return ahead
}

// leave removes the waiter from the queues, and wakes the next waiter of each queue that has more
// work than demand. It holds the state's lock, so that no wakeup goes to the departing waiter.
func (s *Server) leave(me *waiter, queues []string) {
	s.node.View(func(state *queue.State) {
		s.mu.Lock()
		defer s.mu.Unlock()
		for _, name := range queues {
			s.leaveLocked(name, me)
			if n := state.Leasable(name); n > 0 && s.mu.demand[name].leases < n+spareLeases {
				s.wakeLocked(name)
			}
		}
	})
}

// wakeNext makes up for the wakeups that demand has suppressed. It or leave must follow each fall in
// demand.
func (s *Server) wakeNext(queues []string) { s.leave(&waiter{}, queues) }
