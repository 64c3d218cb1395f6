package pool

import (
	"context"
	"time"

	"github.com/fdengine/fullduplex/internal/dialctx"
)

// Lease implements [Leaser]. It returns the most recently used idle connection that is still
// usable, or dials a new one. If all Options.Size connections are in use, callers wait in FIFO
// order, unless Options.FailWhenFull is set. Lease returns ctx.Err() as soon as ctx is done, even
// if a dial hook is still running.
func (p *Pool) Lease(ctx context.Context) (*Conn, error) {
	end := dialctx.End(ctx)
	c, waited := p.replaceLost(ctx)
	for c == nil {
		var err error
		c, err = p.lease(ctx, end)
		if err != nil && err != errLateConnected {
			return nil, err
		}
	}

	c.afterReplacement = waited
	return c, nil
}

// lease is one round of Lease. It stops waiting at the time end, unless that is zero.
func (p *Pool) lease(ctx context.Context, end time.Time) (*Conn, error) {
	lost := p.awaitKiller(ctx)
	c, err := p.acquire(ctx, end, lost)
	if err != nil {
		return nil, err
	}
	for c != nil {
		why := checkIdle(c)
		p.mu.Lock()
		p.scheduleRenewalLocked(c)
		switch {
		case p.closedLocked():
			why = ReasonClosed
		case len(p.blockingLocked(lost)) > 0:
			why = ReasonFence // fencing needs the handshake of a new connection
		case p.staleAddrLocked(c):
			why = ReasonMoved
		case c.created.Before(p.mu.expireBefore), c.renewal.due.Err() != nil:
			why = ReasonAge
		}
		if why == "" {
			p.mu.counts.Reuses++
			lease := c.newLease()
			p.mu.leased[lease] = struct{}{}
			p.mu.Unlock()
			return lease, nil
		}
		p.mu.Unlock()
		c = p.replace(c, why, lost)
	}
	if end.IsZero() {
		return p.dial(ctx)
	}
	return p.dialUntil(ctx, end)
}

// Expire prevents the reuse of connections created before t. Unlike [Pool.Evict], it does not ask
// current holders to return their connections.
func (p *Pool) Expire(t time.Time) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if t.After(p.mu.expireBefore) {
		p.mu.expireBefore = t
	}
}

// waitingLease is a Lease call that waits in acquire.
type waitingLease struct {
	served chan *Conn
	lost   int64 // the result of awaitKiller
}

// acquire waits until the pool has an idle connection, or room for a new one within Options.Size.
// It returns the idle connection, which the caller must check before use. A nil connection with a
// nil error means that room was reserved, and the caller must dial. end is as for lease.
func (p *Pool) acquire(ctx context.Context, end time.Time, lost int64) (*Conn, error) {
	if err := ctx.Err(); err != nil {
		return nil, err
	}
	if !end.IsZero() && time.Until(end) <= 0 {
		return nil, context.DeadlineExceeded
	}
	served := make(chan *Conn, 1) // receives at most one value, so the send never blocks
	p.mu.Lock()
	waiter := p.mu.waiters.PushBack(waitingLease{served, lost})
	p.serveLocked()
	if p.opts.FailWhenFull && len(served) == 0 && !p.closedLocked() {
		p.mu.waiters.Remove(waiter)
		p.mu.Unlock()
		return nil, ErrFull
	}
	p.mu.Unlock()

	var over <-chan time.Time
	if !end.IsZero() && len(served) == 0 {
		over = time.After(time.Until(end))
	}
	var err error
	select {
	case c := <-served:
		return c, nil
	case <-over:
		err = context.DeadlineExceeded
	case <-ctx.Done():
		err = ctx.Err()
	case <-p.ctx.Done():
		err = ErrClosed
	}
	p.mu.Lock()
	p.mu.waiters.Remove(waiter) // a no-op if serveLocked already removed it
	p.mu.Unlock()
	select {
	case c := <-served: // served while giving up: return the connection or slot to the pool
		if c == nil {
			p.releaseSlot()
		} else {
			p.addIdle(c)
		}
	default:
	}
	return nil, err
}

// serveLocked gives each waiting Lease call, oldest first, an idle connection or permission to
// dial, for as long as either is available.
func (p *Pool) serveLocked() {
	for p.mu.waiters.Len() > 0 && !p.closedLocked() {
		w := p.mu.waiters.Front().Value.(waitingLease)
		// While old sessions must be killed, the waiter has to dial, so that its handshake kills
		// them. It then gets an idle connection only if the pool is full, and closes it for room.
		takesIdle := len(p.blockingLocked(w.lost)) == 0 || p.mu.open == p.opts.Size
		var c *Conn
		switch {
		case len(p.mu.idle) > 0 && takesIdle:
			c = p.popIdleLocked()
		case p.mu.open < p.opts.Size:
			p.mu.open++
		default:
			return
		}
		p.mu.waiters.Remove(p.mu.waiters.Front())
		w.served <- c
	}
}

// popIdleLocked removes and returns the most recently used idle connection, and stops its expiry
// timer. The idle list must not be empty.
func (p *Pool) popIdleLocked() *Conn {
	last := len(p.mu.idle) - 1
	c := p.mu.idle[last]
	p.mu.idle[last] = nil
	p.mu.idle = p.mu.idle[:last]
	c.expiry.Stop()
	return c
}

// replace closes an idle connection that Lease found unusable, and returns another idle connection
// to try. If it returns nil, the caller must dial instead; room for that dial is already reserved.
func (p *Pool) replace(c *Conn, why Reason, lost int64) *Conn {
	_ = c.Abort()
	p.opts.Logger.connClosed(&p.opts, c.addr, why)
	p.mu.Lock()
	defer p.mu.Unlock()
	p.mu.counts.Removed[why]++
	// Old sessions that a handshake must kill force a dial too. The dial takes over
	// the room of the closed connection, which is why open is not decremented.
	if len(p.mu.idle) == 0 || len(p.blockingLocked(lost)) > 0 {
		return nil
	}
	next := p.popIdleLocked()
	p.mu.open--
	p.serveLocked()
	return next
}

// releaseSlot gives back room for one connection (see Options.Size) that the caller reserved for a
// dial but did not use.
func (p *Pool) releaseSlot() {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.releaseSlotLocked()
}

func (p *Pool) releaseSlotLocked() {
	p.mu.open--
	p.serveLocked()
}
