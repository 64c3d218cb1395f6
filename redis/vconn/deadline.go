package vconn

import (
	"os"
	"time"
)

// SetDeadline implements net.Conn.
func (c *Conn) SetDeadline(t time.Time) error {
	_ = c.SetWriteDeadline(t)
	return c.SetReadDeadline(t)
}

// SetReadDeadline implements net.Conn.
func (c *Conn) SetReadDeadline(t time.Time) error {
	c.readBy.Store(nanos(t))
	c.mu.Lock()
	defer c.mu.Unlock()
	c.armLocked()
	return nil
}

// SetWriteDeadline implements net.Conn.
func (c *Conn) SetWriteDeadline(t time.Time) error {
	c.writeBy.Store(nanos(t))
	signal(c.writable)
	return nil
}

func nanos(t time.Time) int64 {
	if t.IsZero() {
		return 0
	}
	return max(int64(t.Sub(time.Unix(0, 0))), 1) // Sub saturates where UnixNano overflows
}

// timeFromNanos converts Unix nanoseconds to a time. 0 becomes the zero time.
func timeFromNanos(nanos int64) (t time.Time) {
	if nanos != 0 {
		t = time.Unix(0, nanos)
	}
	return t
}

// deadlineErrorLocked returns the error for an expired deadline. It may release the lock temporarily.
func (c *Conn) deadlineErrorLocked() error {
	unsafe := c.pipelineUnsafeLocked()
	// Try to cancel unsent commands, so that the error can say that they did not run. Do so for
	// HELLO, AUTH and SELECT too, because a library reports their failure as the error of the
	// user's command.
	if unsafe || setsUpSession(c.mu.batch) {
		if err := c.withdrawLocked(!unsafe); err != nil {
			return err
		}
	}
	if unsafe {
		return &uncertainError{"the connection's deadline has passed"}
	}
	return os.ErrDeadlineExceeded
}

// armLocked makes sure that the timer fires no later than the read deadline. A timer that fires
// early is rearmed, so a client that extends its deadline for each command causes no timer reset.
func (c *Conn) armLocked() {
	by := c.readBy.Load()
	if by == 0 || c.mu.fires != 0 && c.mu.fires <= by {
		return
	}
	c.mu.fires = by
	if left := time.Until(timeFromNanos(by)); c.mu.timer == nil {
		c.mu.timer = time.AfterFunc(left, c.fired)
	} else {
		c.mu.timer.Reset(left)
	}
}

func (c *Conn) fired() {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.mu.fires = 0
	if time.Now().UnixNano() < c.readBy.Load() {
		c.armLocked()
	} else {
		signal(c.readable)
	}
}
