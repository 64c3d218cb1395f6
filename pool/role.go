package pool

import (
	"context"
	"errors"
	"slices"
	"time"
)

// A pool with Options.Find leads to a role, such as the primary of some data, that is served at one
// address at a time. It learns of that from each dial, and from Moved.

// errMoved ends a dial when its role is served elsewhere by now.
var errMoved = errors.New("canceled by a failover to another server")

// Moved says that the role of the pool is served at addr now, for who has learned it otherwise than
// by a dial. If that is new, idle connections to other addresses are closed, those on lease are
// marked for handoff (aborted, when nothing that they still answer can be trusted), and dials and
// pauses (see Moves) end. Leases outlive Close, so it applies to them afterwards too. Safe from any
// goroutine; it does not wait.
func (p *Pool) Moved(addr string, abort bool) {
	idle, lent := p.move(addr)
	for _, c := range idle {
		p.discard(c, ReasonMoved)
	}
	for _, c := range lent {
		c.MarkHandoff()
		if abort {
			_ = c.Abort()
		}
	}
}

// Evict closes the idle connections created before t and marks the leased ones for handoff. Use it
// when the pool's address leads to another server now, as after a DNS change. It does not wait.
func (p *Pool) Evict(t time.Time) {
	var idle []*Conn
	p.mu.Lock()
	p.mu.idle = slices.DeleteFunc(p.mu.idle, func(c *Conn) bool {
		if !c.created.Before(t) {
			return false
		}
		c.expiry.Stop()
		idle = append(idle, c)
		return true
	})
	for c := range p.mu.lent {
		if c.created.Before(t) {
			c.MarkHandoff()
		}
	}
	p.mu.Unlock()
	for _, c := range idle {
		p.discard(c, ReasonMoved)
	}
}

// move takes note of the address and returns the connections to other ones.
func (p *Pool) move(addr string) (idle, lent []*Conn) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.mu.home == addr {
		return nil, nil
	}
	p.mu.home = addr
	p.mu.moved()
	p.mu.place, p.mu.moved = context.WithCancel(p.ctx)
	for _, c := range p.mu.idle {
		if p.elsewhereLocked(c) {
			c.expiry.Stop()
			idle = append(idle, c)
		}
	}
	p.mu.idle = slices.DeleteFunc(p.mu.idle, p.elsewhereLocked)
	for c := range p.mu.lent {
		if p.elsewhereLocked(c) {
			lent = append(lent, c)
		}
	}
	return idle, lent
}

// elsewhereLocked says whether c leads to where the role of the pool is not served any more.
func (p *Pool) elsewhereLocked(c *Conn) bool { return p.opts.Find != nil && c.addr != p.mu.home }

// Moves is closed by the next Moved that changes something: there is no point any more in pausing
// before the next Lease then.
func (p *Pool) Moves() <-chan struct{} {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.mu.place.Done()
}

// find asks where the role is served. From then on a move ends the attempt, until stop is called.
func (p *Pool) find(a *attempt) (addr string, stop func() bool) {
	a.at.Store(&progress{"", PhaseFind})
	p.mu.Lock()
	failed := p.mu.failed
	p.mu.Unlock()
	a.run(PhaseFind, func() (err error) { addr, err = p.opts.Find(a.ctx, failed); return err })
	if a.err != nil {
		return "", func() bool { return true }
	}
	a.at.Store(&progress{addr, PhaseConnect})
	p.Moved(addr, false)
	p.mu.Lock()
	defer p.mu.Unlock()
	return addr, context.AfterFunc(p.mu.place, func() { a.cancel(errMoved) })
}

// admit makes c, which was just dialed, the connection of a lease, unless its role has moved.
func (p *Pool) admit(c *Conn) error {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.elsewhereLocked(c) {
		return errMoved
	}
	c.owner = p
	p.mu.lent[c] = struct{}{}
	p.mu.failed = false
	return nil
}
