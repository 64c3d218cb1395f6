package server

import (
	"cmp"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/fdengine/fullduplex/jobs/wire"
)

// topic identifies a subscription of a joined client: one kind of event in one queue.
type topic struct {
	work  bool // true for new work, false for ended jobs
	queue string
}

func topicsOf(m *wire.Member) (all []topic) {
	for _, queue := range m.Work {
		all = append(all, topic{true, queue})
	}
	for _, queue := range m.Ends {
		all = append(all, topic{false, queue})
	}
	return all
}

// join registers the connection as a member and subscribes it to its topics. Member names need not
// be unique.
func (c *conn) join(m wire.Member) {
	s, now := c.s, time.Now()
	s.mu.Lock()
	defer s.mu.Unlock()
	c.unjoinLocked()
	c.mu.Lock()
	defer c.mu.Unlock()
	c.mu.member = &wire.Joined{Member: m, Addr: c.RemoteAddr().String(), Since: now, Seen: now}
	s.mu.members[c] = struct{}{}
	for _, t := range topicsOf(&m) {
		if s.mu.subscribers[t] == nil {
			s.mu.subscribers[t] = map[*conn]struct{}{}
		}
		s.mu.subscribers[t][c] = struct{}{}
	}
}

// unjoinLocked removes the connection's membership and subscriptions. The caller must hold the
// server's lock.
func (c *conn) unjoinLocked() {
	s := c.s
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.mu.member == nil {
		return
	}
	for _, t := range topicsOf(&c.mu.member.Member) {
		delete(s.mu.subscribers[t], c)
		if len(s.mu.subscribers[t]) == 0 {
			delete(s.mu.subscribers, t)
		}
	}
	delete(s.mu.members, c)
	c.mu.member = nil
}

// heartbeat records a heartbeat and reports whether the connection has joined as a member.
func (c *conn) heartbeat() bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.mu.member != nil {
		c.mu.member.Seen = time.Now()
	}
	return c.mu.member != nil
}

// members returns the joined clients. If several have the same name it returns only the newest,
// since the others may be dead connections of the same client.
func (s *Server) members() (all []wire.Joined) {
	s.mu.Lock()
	conns := slices.Collect(maps.Keys(s.mu.members))
	s.mu.Unlock()
	for _, c := range conns {
		c.mu.Lock()
		if c.mu.member != nil {
			all = append(all, *c.mu.member)
		}
		c.mu.Unlock()
	}
	slices.SortFunc(all, func(a, b wire.Joined) int { return cmp.Or(strings.Compare(a.Name, b.Name), b.Since.Compare(a.Since)) })
	return slices.CompactFunc(all, func(a, b wire.Joined) bool { return a.Name == b.Name })
}

// publish wakes waiting leases and pushes events to their subscribers. The node calls it while
// applying a log entry, so it must never block on a client.
func (s *Server) publish(events []wire.Event) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for i := range events {
		e := &events[i]
		if e.Kind == wire.Work {
			s.wakeLocked(e.Queue)
		} else {
			s.notifyWatchersLocked(e.ID)
		}
		subscribers := s.mu.subscribers[topic{e.Kind == wire.Work, e.Queue}]
		if len(subscribers) == 0 {
			continue
		}
		push := wire.AppendEvent(nil, e)
		for c := range subscribers {
			select {
			case c.pushes <- push:
			default:
				c.missed.Store(true)
			}
		}
	}
}
