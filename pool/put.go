package pool

import (
	"context"
	"slices"
	"time"
)

// Put implements [Leaser]. It runs Options.OnPut, clears the deadlines, and keeps the connection
// for the next Lease. It blocks while OnPut runs; DialTimeout and Close interrupt the hook's I/O by
// closing the connection.
//
// Put closes the connection instead in these cases:
//   - It is marked broken, or OnPut fails.
//   - It was marked for replacement ([Conn.MarkHandoff]), and no OnPut hook can make it reusable.
//   - Bytes remain in [Conn.Unread], or its deadlines cannot be cleared.
//   - It has expired ([Conn.Expires]), or a failover made its address stale.
//   - The pool is closed.
//
// A Put or Remove of a lease that has already ended, or of another pool's connection, only
// increments Stats.Ignored. It cannot affect the next holder or the connection limit.
func (p *Pool) Put(c *Conn) {
	if !p.endLease(c) {
		return
	}
	if c.broken {
		p.discard(c, ReasonFailed)
		return
	}
	marked, hook := c.ShouldHandoff(), p.opts.OnPut != nil && p.ctx.Err() == nil
	if hook {
		if err := p.onPut(c); err != nil {
			c.peerClosed = isReset(err)
			p.discard(c, reasonOf(err))
			return
		}
		if marked {
			c.handoff.Store(false)
		}
	}
	switch {
	case c.broken: // OnPut called MarkBroken
		p.discard(c, ReasonFailed)
	case marked && !hook:
		p.discard(c, ReasonHandoff)
	case len(c.Unread) > 0:
		p.discard(c, ReasonStray)
	case c.SetDeadline(time.Time{}) != nil:
		p.discard(c, ReasonUnfit) // the next holder could inherit an old deadline
	default:
		p.addIdle(c)
	}
}

// Remove implements [Leaser]. It closes the underlying socket without blocking, which makes room
// for another connection. The argument why is the error that made c unusable, or nil. After an
// error the server may still hold requests from c, so the handshake of the next new connection is
// asked to make the server drop them; see [Leaser.Remove].
func (p *Pool) Remove(c *Conn, why error) {
	if !p.endLease(c) {
		return
	}
	reason := reasonOf(why)
	c.peerClosed = reason == ReasonPeerClosed && (c.broken || isReset(why))
	if reason != ReasonClean && !isContextError(why) {
		p.mu.Lock()
		p.mu.failed = true
		p.mu.Unlock()
	}
	p.discard(c, reason)
}

// endLease removes c from the set of active leases. If c is not an active lease of p, it increments
// Stats.Ignored and returns false.
func (p *Pool) endLease(c *Conn) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	if _, ok := p.mu.leased[c]; !ok {
		p.mu.counts.Ignored++
		return false
	}
	delete(p.mu.leased, c)
	return true
}

func reasonOf(err error) Reason {
	switch {
	case err == nil:
		return ReasonClean
	case isPeerClosed(err):
		return ReasonPeerClosed
	}
	return ReasonFailed
}

// onPut runs Options.OnPut. If DialTimeout expires or the pool is closed first, it closes the
// connection to interrupt the hook's I/O, and returns an error.
func (p *Pool) onPut(c *Conn) error {
	ctx, cancel := context.WithTimeout(p.ctx, p.opts.DialTimeout)
	defer cancel()
	stop := context.AfterFunc(ctx, func() { _ = c.Abort() })
	err := isolateCallback("OnPut", func() error { return p.opts.OnPut(c) })
	if !stop() && err == nil {
		err = ctx.Err()
	}
	return err
}

// discard closes c, which must be neither leased nor in the idle list, and makes room for another
// connection. If the server may still execute requests from c, discard remembers c. The handshake
// of the next new connection then kills c on the server too, so that those requests cannot run
// after their retries.
func (p *Pool) discard(c *Conn, why Reason) {
	_ = c.Abort()
	p.opts.Logger.connClosed(&p.opts, c.addr, why)
	p.mu.Lock()
	defer p.mu.Unlock()
	lost := why == ReasonFailed || c.peerClosed || c.broken
	if lost && !c.afterReplacement {
		p.mu.unreplaced++
		p.mu.lostAt = time.Now()
	}
	if lost && c.Session != nil && p.opts.Handshake != nil && !p.closedLocked() {
		p.mu.fences = append(p.mu.fences, c)
		if p.killer.Eager {
			p.startKillLocked()
		}
	}
	p.mu.counts.Removed[why]++
	p.mu.open--
	p.serveLocked()
}

// surplusIdle is how long a connection in excess of Options.MaxIdle may stay idle. The delay avoids
// new dials when many holders return their connections and immediately lease again.
const surplusIdle = 500 * time.Millisecond

// addIdle adds c to the idle list, with a timer that closes it at IdleTimeout or MaxAge. It closes
// c immediately if c is too old, a failover made its address stale, or the pool is closed.
func (p *Pool) addIdle(c *Conn) {
	p.mu.Lock()
	p.scheduleRenewalLocked(c)
	wait, why := p.opts.IdleTimeout, ReasonIdle
	if expires := c.Expires(); !expires.IsZero() && time.Until(expires) < wait {
		wait, why = time.Until(expires), ReasonAge
	}
	if closed, moved := p.closedLocked(), p.staleAddrLocked(c); closed || moved || wait <= 0 {
		p.mu.Unlock()
		if moved {
			why = ReasonMoved
		}
		if closed {
			why = ReasonClosed
		}
		p.discard(c, why)
		return
	}
	if p.opts.MaxIdle > 0 && len(p.mu.idle) >= p.opts.MaxIdle && wait > surplusIdle {
		wait, why = surplusIdle, ReasonIdle
	}
	c.expiry = time.AfterFunc(wait, func() { p.closeIfIdle(c, why) })
	p.mu.idle = append(p.mu.idle, c)
	p.serveLocked()
	p.mu.Unlock()
}

// closeIfIdle closes c when its expiry timer fires, unless c has left the idle list in the
// meantime.
func (p *Pool) closeIfIdle(c *Conn, why Reason) {
	p.mu.Lock()
	i := slices.Index(p.mu.idle, c)
	if i >= 0 {
		p.mu.idle = slices.Delete(p.mu.idle, i, i+1)
	}
	p.mu.Unlock()
	if i >= 0 {
		p.discard(c, why)
	}
}
