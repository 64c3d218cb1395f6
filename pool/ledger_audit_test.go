package pool_test

import (
	"context"
	"errors"
	"maps"
	"slices"
	"time"

	"github.com/fdengine/fullduplex/pool"
)

func count[T any](list []T, match func(T) bool) (n int) {
	for _, e := range list {
		if match(e) {
			n++
		}
	}
	return n
}

func isDone(c <-chan struct{}) bool {
	select {
	case <-c:
		return true
	default:
		return false
	}
}

// slots counts the open sockets, the leases of closed ones, and the dials that have no open socket.
func (l *ledger) slots() int {
	sockets := count(l.sockets, func(s *socket) bool { return !s.closed || s.held() })
	dials := count(l.dials, func(d *dial) bool { return d.socket == nil || d.socket.closed })
	return sockets + dials
}

func (l *ledger) stale(addr string) bool { return l.options.Find != nil && addr != l.addr }

// dueReasons returns the reasons for which s, which is not leased, must have been closed by now.
func (l *ledger) dueReasons(s *socket) (reasons []pool.Reason) {
	if s.condemned != "" {
		return []pool.Reason{s.condemned}
	}
	if l.closed {
		return []pool.Reason{pool.ReasonClosed}
	}
	if l.stale(s.addr) {
		return []pool.Reason{pool.ReasonMoved}
	}

	if reached(s.expires) || reached(s.renewBy) {
		reasons = append(reasons, pool.ReasonAge)
	}
	if reached(s.idleSince.Add(s.idleFor)) {
		reasons = append(reasons, pool.ReasonIdle)
	}
	return reasons
}

// bars returns the reasons for which s may stay idle, but must not be leased.
func (l *ledger) bars(s *socket) (reasons []pool.Reason) {
	if s.spoiled != "" {
		reasons = append(reasons, s.spoiled)
	}
	if s.created.Before(l.expireBefore) {
		reasons = append(reasons, pool.ReasonAge)
	}
	return reasons
}

// reasonsToClose returns all reasons for which the pool may close s, which is not leased.
func (l *ledger) reasonsToClose(s *socket) []pool.Reason {
	reasons := append(l.dueReasons(s), l.bars(s)...)
	if reached(s.renewFrom) {
		reasons = append(reasons, pool.ReasonAge)
	}

	// A caller that detaches can drop its dial for an idle connection, before any hook has seen that dial.
	unseen := count(l.callers, (*caller).mayDetach)
	if len(l.lost) > 0 && l.slots()+unseen >= l.options.Size {
		reasons = append(reasons, pool.ReasonFence)
	}
	return reasons
}

// checkReuse checks an idle connection that Lease has returned.
func (l *ledger) checkReuse(s *socket) {
	if !s.idle() || len(l.dueReasons(s)) > 0 || len(l.bars(s)) > 0 {
		l.fault("%v is leased: idle %v, reasons %v %v", s, s.idle(), l.dueReasons(s), l.bars(s))
	}
	if len(l.lost) > 0 {
		l.fault("%v is reused before %v is fenced", s, l.lost)
	}
	for _, other := range l.sockets {
		if other.idle() && other.idleSince.After(s.idleSince) {
			l.fault("%v is leased, but %v was used more recently", s, other)
		}
	}
}

// checkFence checks that the handshake of s receives the lost sessions of its server.
func (l *ledger) checkFence(s *socket, d *pool.Dial) {
	want := slices.DeleteFunc(slices.Clone(l.lost), func(other *socket) bool { return other.addr != s.addr })
	if len(d.Fence) != len(want) {
		l.fault("the handshake of %v must fence %v, not %v", s, want, d.Fence)
		return
	}

	for i, lost := range want {
		if d.Fence[i] != lost || d.PeerClosed(i) != lost.peerClosed {
			l.fault("fence %d of %v is %v with PeerClosed %v", i, s, d.Fence[i], d.PeerClosed(i))
		}
	}
	if d.PeerClosed(len(want)) {
		l.fault("PeerClosed is true beyond the list")
	}
}

// checkLeaseError checks that the error of a Lease has its cause.
func (l *ledger) checkLeaseError(c *caller, err error) {
	var justified bool
	switch err {
	case context.Canceled:
		justified = c.canceled
	case context.DeadlineExceeded:
		justified = reached(c.limit)
	case pool.ErrClosed:
		justified = l.closed
	case pool.ErrFull:
		justified = l.options.FailWhenFull && !l.closed && (c.findsFull || c.served)
	default:
		// The hook may not have seen the end of its context yet, so the audit compares the rest.
		c.dialError, justified = errors.AsType[*pool.DialError](err)
	}

	if !justified {
		l.fault("caller %d fails without a cause: %v", c.id, err)
	}
}

// audit compares the ledger with the pool, in which no goroutine can run.
func (l *ledger) audit() {
	before := l.stats
	l.stats = l.pool.Stats()

	l.auditRemoved(before.Removed)
	l.auditSockets()
	l.auditDials()
	l.auditCallers()
	l.auditCounts()
	l.auditSignals()
}

// auditRemoved checks that each socket that was closed is counted once, under a reason that applied.
func (l *ledger) auditRemoved(before map[pool.Reason]uint64) {
	gone := func(s *socket) bool { return s.closed && !s.held() }
	removed := 0
	for reason, total := range l.stats.Removed {
		n := int(total - before[reason])
		removed += n
		if n > count(l.sockets, func(s *socket) bool { return gone(s) && slices.Contains(s.reasons, reason) }) {
			l.fault("%d sockets are closed as %q without that cause", n, reason)
		}
	}

	want := count(l.sockets, func(s *socket) bool { return gone(s) && s.ready })
	if removed != want {
		l.fault("%d sockets are closed, and %d counted", want, removed)
	}
	l.sockets = slices.DeleteFunc(l.sockets, gone)
}

func (l *ledger) auditSockets() {
	for _, s := range l.sockets {
		switch {
		case s.held():
			l.auditLease(s)
		case s.idle() && len(l.dueReasons(s)) > 0:
			l.fault("%v is still open: %v", s, l.dueReasons(s))
		case !s.ready && !slices.ContainsFunc(l.dials, func(d *dial) bool { return d.socket == s && d.ctx.Err() == nil }):
			l.fault("%v has outlived its dial", s)
		}
	}
}

func (l *ledger) auditLease(s *socket) {
	c := s.lease
	if s.closed != s.aborted || c.ShouldHandoff() != s.handoff {
		l.fault("leased %v has closed %v and handoff %v", s, s.closed, c.ShouldHandoff())
	}
	if c.Session != s || c.Addr() != s.addr || !c.Created().Equal(s.created) || c.Owner() != l.pool {
		l.fault("the lease of %v describes another connection", s)
	}

	from, by := s.expires, s.expires
	if !s.renewFrom.IsZero() {
		from, by = earlier(from, s.renewFrom), earlier(by, s.renewBy)
	}
	if c.Expires().Before(from) || c.Expires().After(by) {
		l.fault("%v expires in %v, not in %v to %v", s, time.Until(c.Expires()), time.Until(from), time.Until(by))
	}

	early := s.renewed && (s.renewFrom.IsZero() || !reached(c.Expires()))
	missed := !s.renewed && reached(s.renewBy)
	if early || missed {
		l.fault("AfterRenew of %v has run: %v", s, s.renewed)
	}
}

// auditDials checks that a dial is canceled once it is of no use.
func (l *ledger) auditDials() {
	for _, d := range l.dials {
		c := d.caller
		late := c.detaches && reached(c.limit) && !c.canceled
		abandoned := c.returned && !late
		obsolete := d.phase != pool.PhaseFind && l.stale(d.addr)
		if d.ctx.Err() == nil && (abandoned || obsolete || l.closed) {
			l.fault("the dial of caller %d is not canceled", c.id)
		}
	}
}

// auditCallers checks that Lease returns as soon as it must, and serves its callers in order.
func (l *ledger) auditCallers() {
	var oldestWaiter *caller
	for _, c := range l.callers {
		if !c.returned && (c.canceled || reached(c.limit) || c.failure != nil || l.closed) {
			l.fault("caller %d has not returned", c.id)
		}
		if c.dialError != nil && !l.explains(c) {
			l.fault("caller %d fails with %#v, but its dial with %#v", c.id, c.dialError, c.failure)
		}
		c.dialError = nil

		if c.served && oldestWaiter != nil {
			l.fault("caller %d has overtaken caller %d", c.id, oldestWaiter.id)
		}
		if !c.served && !c.returned && oldestWaiter == nil {
			oldestWaiter = c
		}
	}
}

// explains reports whether the dial error of c is that of its own dial. A caller whose dial is late
// may report the failure of another late dial.
func (l *ledger) explains(c *caller) bool {
	return slices.ContainsFunc(l.callers, func(other *caller) bool {
		shared := c.detaches && other.detaches && reached(c.limit)
		return (other == c || shared) && other.failure != nil && *other.failure == *c.dialError
	})
}

func (l *ledger) auditCounts() {
	waiting := count(l.callers, func(c *caller) bool {
		return !c.returned && !slices.ContainsFunc(l.dials, func(d *dial) bool { return d.caller == c && d.ctx.Err() == nil })
	})
	open, idle := l.slots(), count(l.sockets, (*socket).idle)

	s := l.stats
	got := [...]int{s.Open, s.Idle, s.Leased, s.Waiting, s.Fences, int(s.Dials), int(s.Reuses), int(s.Ignored)}
	want := [...]int{open, idle, open - idle, waiting, len(l.lost), int(l.started), int(l.reuses), int(l.ignored)}
	if got != want {
		l.fault("Open, Idle, Leased, Waiting, Fences, Dials, Reuses and Ignored are %v, not %v", got, want)
	}
	if !maps.Equal(s.DialFailures, l.dialFailures) {
		l.fault("DialFailures is not %v", l.dialFailures)
	}

	full := open-idle == l.options.Size
	if waiting > 0 && (!full || l.options.FailWhenFull) {
		l.fault("%d callers wait needlessly", waiting)
	}
}

func (l *ledger) auditSignals() {
	if isDone(l.moves) != (l.moved || l.closed) {
		l.fault("the channel of Moves is closed: %v", isDone(l.moves))
	}
	l.moves, l.moved = l.pool.Moves(), false

	if isDone(l.pool.Done()) != (l.closed && len(l.dials) == 0) {
		l.fault("the channel of Done is closed: %v", isDone(l.pool.Done()))
	}
}
