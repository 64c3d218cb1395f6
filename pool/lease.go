package pool

import (
	"context"
	"time"
)

// Lease implements Leaser: the idle connection that was used last and is still alive, else a new
// one. When Size connections are out it waits, first come first served. It returns ctx.Err() when
// ctx ends first, whatever user code it was waiting for.
func (p *Pool) Lease(ctx context.Context) (*Conn, error) {
	c, err := p.acquire(ctx)
	if err != nil {
		return nil, err
	}
	for c != nil {
		why := unfit(c)
		p.mu.Lock()
		switch {
		case p.closedLocked():
			why = ReasonClosed
		case len(p.mu.fences) > 0:
			why = ReasonFence // only a new connection can fence
		case p.elsewhereLocked(c):
			why = ReasonMoved
		case c.created.Before(p.mu.expired):
			why = ReasonAge
		}
		if why == "" {
			p.mu.counts.Reuses++
			lease := c.lend()
			p.mu.lent[lease] = struct{}{}
			p.mu.Unlock()
			return lease, nil
		}
		p.mu.Unlock()
		c = p.replace(c, why)
	}
	return p.dial(ctx)
}

// Expire stops the reuse of connections created before t. Unlike [Pool.Evict], it does not disturb
// running leases.
func (p *Pool) Expire(t time.Time) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if t.After(p.mu.expired) {
		p.mu.expired = t
	}
}

// acquire returns an idle connection, not yet examined, or nil and a place to dial into.
func (p *Pool) acquire(ctx context.Context) (*Conn, error) {
	if err := ctx.Err(); err != nil {
		return nil, err
	}
	served := make(chan *Conn, 1) // gets one value, and has room for it: sending never blocks
	p.mu.Lock()
	place := p.mu.waiters.PushBack(served)
	p.serveLocked()
	if p.opts.FailWhenFull && len(served) == 0 && !p.closedLocked() {
		p.mu.waiters.Remove(place)
		p.mu.Unlock()
		return nil, ErrFull
	}
	p.mu.Unlock()

	var err error
	select {
	case c := <-served:
		return c, nil
	case <-ctx.Done():
		err = ctx.Err()
	case <-p.ctx.Done():
		err = ErrClosed
	}
	p.mu.Lock()
	p.mu.waiters.Remove(place) // does nothing when it was served
	p.mu.Unlock()
	select {
	case c := <-served: // at the same moment
		if c == nil {
			p.free()
		} else {
			p.keep(c)
		}
	default:
	}
	return nil, err
}

// serveLocked hands idle connections and free places to those who wait, oldest first. While fences
// are pending an idle connection is handed out only for its place.
func (p *Pool) serveLocked() {
	for p.mu.waiters.Len() > 0 && !p.closedLocked() {
		var c *Conn
		switch {
		case len(p.mu.idle) > 0 && (len(p.mu.fences) == 0 || p.mu.open == p.opts.Size):
			c = p.popLocked()
		case p.mu.open < p.opts.Size:
			p.mu.open++
		default:
			return
		}
		p.mu.waiters.Remove(p.mu.waiters.Front()).(chan *Conn) <- c
	}
}

// popLocked takes the idle connection that was used last.
func (p *Pool) popLocked() *Conn {
	last := len(p.mu.idle) - 1
	c := p.mu.idle[last]
	p.mu.idle[last] = nil
	p.mu.idle = p.mu.idle[:last]
	c.expiry.Stop()
	return c
}

// replace closes c, which Lease took and cannot use, and returns the next idle connection. When
// there is none it returns nil, and the place of c is there to dial into.
func (p *Pool) replace(c *Conn, why Reason) *Conn {
	_ = c.Abort()
	p.opts.Logger.closed(&p.opts, c.addr, why)
	p.mu.Lock()
	defer p.mu.Unlock()
	p.mu.counts.Removed[why]++
	if len(p.mu.idle) == 0 || len(p.mu.fences) > 0 {
		return nil
	}
	next := p.popLocked()
	p.mu.open--
	p.serveLocked()
	return next
}

// free gives up a place that has no connection.
func (p *Pool) free() {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.freeLocked()
}

func (p *Pool) freeLocked() {
	p.mu.open--
	p.serveLocked()
}
