package vconn

import (
	"io"
	"time"
)

// The idle timeout follows the server's rules. It counts from the last byte read or written, and
// exempts clients that are blocked, subscribed or monitoring. WATCH, MULTI, tracking and an
// incomplete request do not exempt a client.

// watchIdle starts the timer of Dialer.IdleTimeout.
func (c *Conn) watchIdle() {
	if limit := c.dialer.IdleTimeout; limit > 0 {
		c.mu.Lock()
		defer c.mu.Unlock()
		c.mu.active, c.mu.idleTimer = c.created, time.AfterFunc(limit, c.checkIdle)
	}
}

// touchLocked records activity, which restarts the idle timeout.
func (c *Conn) touchLocked() {
	if c.mu.idleTimer != nil {
		c.mu.active = time.Now()
	}
}

func (c *Conn) checkIdle() {
	if c.closeIfIdle() {
		c.counters.idle.Add(1)
		notify(c.peer.OnIdle)
	}
}

// closeIfIdle closes the connection if it is idle, or rearms the timer. It reports whether it
// closed it. A request that arrives just as the connection closes does not run.
func (c *Conn) closeIfIdle() bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	limit := c.dialer.IdleTimeout
	left := limit - time.Since(c.mu.active)
	switch id := &c.mu.identity; {
	case c.mu.outErr != nil && c.unreadLocked() == 0: // already closed
	case c.mu.outErr == nil && (c.mu.batch != nil || c.mu.in.Len() > 0 || id.subscribed() || id.monitoring):
		c.mu.idleTimer.Reset(limit)
	case left > 0:
		c.mu.idleTimer.Reset(left)
	default:
		if c.proxied || !c.pipelineUnsafeLocked() {
			c.discardOutputLocked(io.EOF)
		} else {
			c.endInputLocked(io.EOF) // keep the replies: without them a library would resend the pipeline
		}
		c.abort(io.EOF)
		return true
	}
	return false
}
