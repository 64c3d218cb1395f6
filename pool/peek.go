package pool

import (
	"errors"
	"syscall"
	"time"
)

// checkIdle returns the reason why the idle connection c must not be leased, or "" if it is usable.
// An idle connection must have nothing to read, because any byte would be mistaken for the reply to
// the next command.
func checkIdle(c *Conn) Reason {
	var n int
	err := catchCallback("conn.Read", func() (err error) { n, err = peek(c); return err })
	switch {
	case n > 0:
		return ReasonStray
	case wouldBlock(err):
		return ""
	case isPeerClosed(err):
		return ReasonPeerClosed
	}
	return ReasonUnfit
}

// Quiet reports whether a read from the underlying socket would block, that is, the peer has
// neither sent data nor closed the connection. It does not block, consume data or consider
// [Conn.Unread]. It returns true if c cannot be inspected, for example because it is not a socket.
func (c *Conn) Quiet() bool {
	_, ok, err := c.peekSocket()
	return !ok || err != nil && wouldBlock(err)
}

// wouldBlock reports whether a read error only means that no data has arrived yet.
func wouldBlock(err error) bool {
	return err == syscall.EAGAIN || safeCheck(func() bool {
		var e interface{ Timeout() bool }
		// Accept any timeout, since not every connection returns os.ErrDeadlineExceeded. The
		// exception is ETIMEDOUT, which means that the connection is dead.
		return errors.As(err, &e) && e.Timeout() && !errors.Is(err, syscall.ETIMEDOUT)
	})
}

// peek checks a connection for pending data, and returns what a non-blocking one-byte Read would.
// It may consume that byte, so the caller must close a connection that has data.
func peek(c *Conn) (n int, err error) {
	raw := c.raw
	if n, ok, err := c.peekSocket(); ok {
		return n, err
	}
	// This connection cannot be peeked, so do a real Read with a very short deadline.
	if err := raw.SetReadDeadline(time.Now().Add(time.Millisecond)); err != nil {
		return 0, err
	}
	n, err = raw.Read(make([]byte, 1))
	if cleared := raw.SetReadDeadline(time.Time{}); cleared != nil {
		return n, cleared
	}
	return n, err
}
