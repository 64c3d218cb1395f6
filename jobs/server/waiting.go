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
		close(all[0])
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
	q    wire.LeaseOnce
}

func (l lease) append(dst []byte) []byte {
	s := l.c.s
	superseded, done := s.register(l.q.ID)
	defer done()
	timeout := time.NewTimer(l.q.Wait)
	defer timeout.Stop()
	for last := l.q.Wait == 0; ; {
		woken := make(chan struct{})
		s.mu.Lock()
		changed := s.mu.changed
		s.mu.waiting[l.q.Queue] = append(s.mu.waiting[l.q.Queue], woken)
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
	n.View(func(s *queue.State) { ready = s.Ready(l.q.Queue) || s.Granted(l.q.ID) })
	if !ready {
		return nil, nil
	}
	if n.Version() < 2 { // some member cannot read the options
		l.q = wire.LeaseOnce{Lease: l.q.Lease}
	}
	got, err = n.Apply(l.term, l.q.Append(nil)).Wait()
	if bytes.HasPrefix(got, []byte("*0\r\n")) {
		return nil, nil
	}
	return got, err
}

// leave wakes the next one when there is more work.
func (l lease) leave(me chan struct{}) {
	s := l.c.s
	more := false
	s.node.View(func(q *queue.State) { more = q.Ready(l.q.Queue) })
	s.mu.Lock()
	defer s.mu.Unlock()
	s.leaveLocked(l.q.Queue, me)
	if more {
		s.wakeLocked(l.q.Queue)
	}
}
