package pool

import (
	"context"
	"slices"
	"time"

	"github.com/fdengine/fullduplex/panics"
)

// Put implements Leaser. It runs OnPut, clears the deadlines, and keeps the connection for the next
// Lease, unless it was marked broken, OnPut failed, bytes are left in Unread, its
// deadlines cannot be cleared, it is older than MaxAge, or the pool is closed. It blocks as long as
// OnPut does, which is cut off by DialTimeout and by Close.
//
// A Put or Remove of a lease that is already over, or of another pool's connection, does nothing
// but count in Stats.Ignored: the caller cannot harm the next holder or the limit, and the first
// return stands.
func (p *Pool) Put(c *Conn) {
	if !p.takeBack(c) {
		return
	}
	if c.broken {
		p.discard(c, ReasonFailed)
		return
	}
	marked, hook := c.ShouldHandoff(), p.opts.OnPut != nil && p.ctx.Err() == nil
	if hook {
		if err := p.onPut(c); err != nil {
			c.peerClosed = reset(err)
			p.discard(c, reasonOf(err))
			return
		}
		if marked {
			c.handoff.Store(false)
		}
	}
	switch {
	case marked && !hook:
		p.discard(c, ReasonHandoff)
	case len(c.Unread) > 0:
		p.discard(c, ReasonStray)
	case c.SetDeadline(time.Time{}) != nil:
		p.discard(c, ReasonUnfit) // the next holder would meet an old deadline
	default:
		p.keep(c)
	}
}

// Remove implements Leaser. It closes the raw socket, which does not block, then frees the place.
func (p *Pool) Remove(c *Conn, why error) {
	if !p.takeBack(c) {
		return
	}
	reason := reasonOf(why)
	c.peerClosed = reason == ReasonPeerClosed && (c.broken || reset(why))
	if reason != ReasonClean && !impatient(why) {
		p.mu.Lock()
		p.mu.failed = true
		p.mu.Unlock()
	}
	p.discard(c, reason)
}

// takeBack ends the lease c; false if c is not a running lease of p.
func (p *Pool) takeBack(c *Conn) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	if _, ok := p.mu.lent[c]; !ok {
		p.mu.counts.Ignored++
		return false
	}
	delete(p.mu.lent, c)
	return true
}

func reasonOf(err error) Reason {
	switch {
	case err == nil:
		return ReasonClean
	case peerClosed(err):
		return ReasonPeerClosed
	}
	return ReasonFailed
}

// onPut runs the hook; the dial timeout and Close cut its I/O off by closing the connection.
func (p *Pool) onPut(c *Conn) error {
	ctx, cancel := context.WithTimeout(p.ctx, p.opts.DialTimeout)
	defer cancel()
	stop := context.AfterFunc(ctx, func() { _ = c.Abort() })
	err := panics.Isolate("OnPut", func() error { return p.opts.OnPut(c) })
	if !stop() && err == nil {
		err = ctx.Err()
	}
	return err
}

// discard closes c, which nobody has any more, and frees its place. What the server may still be
// executing for it is left to the next handshake to fence.
func (p *Pool) discard(c *Conn, why Reason) {
	_ = c.Abort()
	p.opts.Logger.closed(&p.opts, c.addr, why)
	p.mu.Lock()
	defer p.mu.Unlock()
	if (why == ReasonFailed || c.peerClosed) && c.Session != nil && p.opts.Handshake != nil && !p.closedLocked() {
		p.mu.fences = append(p.mu.fences, c)
	}
	p.mu.counts.Removed[why]++
	p.mu.open--
	p.serveLocked()
}

// keep makes c idle, until it is lent or its time comes.
func (p *Pool) keep(c *Conn) {
	wait, why := p.opts.IdleTimeout, ReasonIdle
	if left := p.opts.MaxAge - time.Since(c.created); left < wait {
		wait, why = left, ReasonAge
	}
	p.mu.Lock()
	if closed, moved := p.closedLocked(), p.elsewhereLocked(c); closed || moved || wait <= 0 {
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
	c.expiry = time.AfterFunc(wait, func() { p.expire(c, why) })
	p.mu.idle = append(p.mu.idle, c)
	p.serveLocked()
	p.mu.Unlock()
}

// expire closes c unless it was lent meanwhile.
func (p *Pool) expire(c *Conn, why Reason) {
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
