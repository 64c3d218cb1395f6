package pool

import (
	"context"
	"errors"
	"maps"
	"slices"
	"time"
)

// A pool with Options.Find connects to a role, such as the primary of a shard, that one server
// holds at a time. The pool learns the role's current address from each dial and from Pool.Moved.

// errMoved fails a dial whose address became stale because of a failover.
var errMoved = errors.New("canceled by a failover to another server")

// Moved reports that the pool's server has failed over to a new address. It is for pools with
// [Options.Find], and does nothing if addr is already the current address.
//
// Dials to the old address are canceled, and idle connections to it are closed. The holders of
// leased connections are asked to return them (see [Conn.MarkHandoff]). Set abort to close those
// connections at once as well, if replies from the old server can no longer be trusted. Moved also
// closes the channel returned by [Pool.Moves], and overrides a call of Find that is still running.
//
// Moved may be called from any goroutine and does not wait for the holders. It also applies to
// leases that are still active after Close.
func (p *Pool) Moved(addr string, abort bool) { p.apply(p.nextReport(), addr, abort) }

// nextReport returns the sequence number for a call of Moved or Options.Find that begins now. The
// number keeps an older call from overwriting the address from a newer one.
func (p *Pool) nextReport() uint64 {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.mu.reports++
	return p.mu.reports
}

// apply makes addr the pool's address and retires the connections to any other. report is the
// sequence number from nextReport; apply does nothing if a higher one was already applied.
func (p *Pool) apply(report uint64, addr string, abort bool) {
	idle, leased := p.move(report, addr)
	for _, c := range idle {
		p.discard(c, ReasonMoved)
	}
	for _, c := range leased {
		c.MarkHandoff()
		if abort {
			_ = c.Abort()
		}
	}
}

// Evict retires the connections created before t. It closes the idle ones, and asks the holders of
// the leased ones to return them (see [Conn.MarkHandoff]), without waiting. Use it when the pool's
// address now resolves to another server, as after a DNS change.
//
// Evict misses a connection whose handshake, OnConnect or OnPut is still running; call [Pool.Expire]
// as well to prevent its reuse. Neither affects a connection that DialFunc returns after t.
func (p *Pool) Evict(t time.Time) { p.evict(func(c *Conn) bool { return c.created.Before(t) }) }

// has reports whether an idle or leased connection matches.
func (p *Pool) has(match func(*Conn) bool) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	return slices.ContainsFunc(slices.AppendSeq(slices.Clone(p.mu.idle), maps.Keys(p.mu.leased)), match)
}

func (p *Pool) evict(match func(*Conn) bool) {
	var idle []*Conn
	p.mu.Lock()
	p.mu.idle = slices.DeleteFunc(p.mu.idle, func(c *Conn) bool {
		if !match(c) {
			return false
		}
		c.expiry.Stop()
		idle = append(idle, c)
		return true
	})
	for c := range p.mu.leased {
		if match(c) {
			c.MarkHandoff()
		}
	}
	p.mu.Unlock()
	for _, c := range idle {
		p.discard(c, ReasonMoved)
	}
}

// move switches the pool to a new server address. It returns the idle and the leased connections
// that still lead to an old address. The caller must close the idle ones, which are no longer in
// the idle list.
func (p *Pool) move(report uint64, addr string) (idle, leased []*Conn) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if report < p.mu.roleReport {
		return nil, nil
	}
	p.mu.roleReport = report
	if p.mu.roleAddr == addr {
		return nil, nil
	}
	p.mu.roleAddr = addr
	p.mu.signalMove() // cancels running dials and wakes the callers of Moves
	p.mu.moveCtx, p.mu.signalMove = context.WithCancel(p.ctx)
	for _, c := range p.mu.idle {
		if p.staleAddrLocked(c) {
			c.expiry.Stop()
			idle = append(idle, c)
		}
	}
	p.mu.idle = slices.DeleteFunc(p.mu.idle, p.staleAddrLocked)
	for c := range p.mu.leased {
		if p.staleAddrLocked(c) {
			leased = append(leased, c)
		}
	}
	return idle, leased
}

// staleAddrLocked reports whether the pool uses Options.Find and c is connected to an address other
// than the current one, as after a failover.
func (p *Pool) staleAddrLocked(c *Conn) bool { return p.opts.Find != nil && c.addr != p.mu.roleAddr }

// Moves returns a channel that is closed when [Pool.Moved] or [Options.Find] next changes the
// pool's address, or when the pool is closed. A caller that is backing off between Lease attempts
// can select on it to retry immediately after a failover.
func (p *Pool) Moves() <-chan struct{} {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.mu.moveCtx.Done()
}

// find asks Options.Find for the pool's current address, and returns that or a newer one that was
// reported meanwhile. If a failover changes the address during the dial, the dial is canceled. Call
// stop when the dial ends, to stop watching for a failover.
func (p *Pool) find(a *attempt) (addr string, stop func() bool) {
	a.progress.Store(&progress{"", PhaseFind})
	p.mu.Lock()
	failed := p.mu.failed
	p.mu.Unlock()
	report := p.nextReport()
	a.run(PhaseFind, func() (err error) { addr, err = p.opts.Find(a.ctx, failed); return err })
	if a.err != nil {
		return "", func() bool { return true } // the failure is in a.err; nothing to undo
	}
	p.apply(report, addr, false)
	p.mu.Lock()
	defer p.mu.Unlock()
	a.progress.Store(&progress{p.mu.roleAddr, PhaseConnect})
	return p.mu.roleAddr, context.AfterFunc(p.mu.moveCtx, func() { a.cancel(errMoved) })
}

// registerLease records the newly dialed connection c as leased. It fails if the pool was closed or
// failed over during the dial. Both cancel the dial, but asynchronously.
func (p *Pool) registerLease(c *Conn) error {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.closedLocked() {
		return ErrClosed
	}
	if p.staleAddrLocked(c) {
		return errMoved
	}
	c.owner = p
	p.mu.leased[c] = struct{}{}
	p.scheduleRenewalLocked(c)
	p.mu.failed = false
	return nil
}
