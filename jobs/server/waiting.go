package server

import (
	"bytes"
	"container/list"
	"time"

	"github.com/fdengine/fullduplex/jobs/queue"
	"github.com/fdengine/fullduplex/jobs/wire"
)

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
	if all.Remove(place); all.Len() == 0 {
		delete(s.mu.waiting, name)
	}
}

// lease is the reply to a LEASE. It waits until there is work or the request's wait time has
// passed.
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
		s.mu.Lock()
		changed, me := s.mu.changed, s.enterLocked(l.queues())
		s.mu.Unlock()

		got, err := l.try()
		if none := err == nil && len(got) == 0; none && !last {
			l.c.replyShare.Release()
			select {
			case <-me.woken:
			case <-changed:
			case <-timeout.C:
				last = true
			case <-superseded:
			case <-l.c.gone:
			}
			if isClosed(superseded) || isClosed(l.c.gone) { // lease nothing, even if work arrived at the same moment
				got = wire.AppendJobs(nil, nil)
			}
		} else if none {
			got = wire.AppendJobs(nil, nil)
		}
		l.leave(me)
		if err != nil {
			l.c.refuseIfRedirected(err)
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

// register records a LEASE under its request id. It wakes an earlier LEASE with the same id by
// closing its superseded channel, since the client has abandoned that connection. done removes the
// record.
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

// try makes one attempt to lease jobs. It returns the encoded reply, or nil if no job is available.
func (l lease) try() (got []byte, err error) {
	n := l.c.s.node
	if n.Term() != l.term {
		return nil, n.Refusal()
	}
	size := 0
	if n.View(func(s *queue.State) { size = s.LeaseSize(l.q) }); size == 0 {
		return nil, nil
	}
	if !l.c.replyShare.TrySet(size) {
		if l.c.awaitRoom(size); isClosed(l.c.gone) {
			return nil, nil
		}
	}
	if n.Version() < 2 { // some node is too old to parse the version 2 options
		l.q.LeaseOnce = wire.LeaseOnce{Lease: l.q.Lease}
	}
	got, err = n.Apply(l.term, l.q.Append(nil)).Wait()
	if bytes.HasPrefix(got, []byte("*0\r\n")) {
		return nil, nil
	}
	return got, err
}

// leave removes the given waiter from its queues and wakes the next waiter of each queue that still
// has work. It holds the state's lock meanwhile, so that no wakeup goes to the departing waiter.
func (l lease) leave(me *waiter) {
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
