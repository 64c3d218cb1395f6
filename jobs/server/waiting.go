package server

import (
	"bytes"
	"slices"
	"time"

	"github.com/fdengine/fullduplex/jobs/queue"
	"github.com/fdengine/fullduplex/jobs/wire"
)

// wakeLocked wakes the first who waits for work of that queue. Whoever got work wakes the next one,
// so that a job does not wake a thousand workers.
func (s *Server) wakeLocked(name string) {
	if all := s.mu.waiting[name]; len(all) > 0 {
		select {
		case all[0] <- struct{}{}:
		default: // another of its queues has woken it
		}
		s.leaveLocked(name, all[0])
	}
}

func (s *Server) leaveLocked(name string, me chan struct{}) {
	all := slices.DeleteFunc(s.mu.waiting[name], func(w chan struct{}) bool { return w == me })
	if s.mu.waiting[name] = all; len(all) == 0 {
		delete(s.mu.waiting, name)
	}
}

// lease answers a LEASE, when there is work or its time is over.
type lease struct {
	c    *conn
	term uint64
	q    wire.LeaseNext
}

func (l lease) queues() []string { return append([]string{l.q.Queue}, l.q.Queues...) }

func (l lease) append(dst []byte) []byte {
	s := l.c.s
	superseded, done := s.register(l.q.ID)
	defer done()
	timeout := time.NewTimer(l.q.Wait)
	defer timeout.Stop()
	for last := l.q.Wait == 0; ; {
		woken := make(chan struct{}, 1)
		s.mu.Lock()
		changed := s.mu.changed
		for _, name := range l.queues() {
			s.mu.waiting[name] = append(s.mu.waiting[name], woken)
		}
		s.mu.Unlock()

		got, err := l.try()
		if none := err == nil && len(got) == 0; none && !last {
			select {
			case <-woken:
			case <-changed:
			case <-timeout.C:
				last = true
			case <-superseded:
			case <-l.c.gone:
			}
			if isClosed(superseded) || isClosed(l.c.gone) { // even if work came at the same moment
				got = wire.AppendJobs(nil, nil)
			}
		} else if none {
			got = wire.AppendJobs(nil, nil)
		}
		l.leave(woken)
		if err != nil {
			l.c.note(err)
			return wire.AppendError(dst, err)
		}
		if len(got) > 0 {
			return append(dst, got...)
		}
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

// register ends the wait of an earlier LEASE with that id: its client has abandoned that connection.
func (s *Server) register(id string) (superseded chan struct{}, done func()) {
	if id == "" {
		return nil, func() {}
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if earlier := s.mu.leases[id]; earlier != nil {
		close(earlier)
	}
	superseded = make(chan struct{})
	s.mu.leases[id] = superseded
	return superseded, func() {
		s.mu.Lock()
		defer s.mu.Unlock()
		if s.mu.leases[id] == superseded {
			delete(s.mu.leases, id)
		}
	}
}

// try returns the reply if it has jobs.
func (l lease) try() (got []byte, err error) {
	n := l.c.s.node
	if n.Term() != l.term {
		return nil, n.Refusal()
	}
	ready := false
	n.View(func(s *queue.State) { ready = slices.ContainsFunc(l.queues(), s.Ready) || s.Granted(l.q.ID) })
	if !ready {
		return nil, nil
	}
	if n.Version() < 2 { // some member cannot read the options
		l.q.LeaseOnce = wire.LeaseOnce{Lease: l.q.Lease}
	}
	got, err = n.Apply(l.term, l.q.Append(nil)).Wait()
	if bytes.HasPrefix(got, []byte("*0\r\n")) {
		return nil, nil
	}
	return got, err
}

// leave wakes the next waiter of each queue that has more work. It holds the state meanwhile, so
// that no wakeup goes to a waiter that is leaving.
func (l lease) leave(me chan struct{}) {
	s := l.c.s
	s.node.View(func(state *queue.State) {
		s.mu.Lock()
		defer s.mu.Unlock()
		for _, name := range l.queues() {
			s.leaveLocked(name, me)
			if state.Ready(name) {
				s.wakeLocked(name)
			}
		}
	})
}
