package memnet

import (
	"io"
	"os"
	"sync"
	"syscall"
	"time"
)

// Pausable is a Conn whose reads can be suspended, as in a paused process. As with a socket,
// pool.Conn.Quiet detects data that arrives during the pause, on systems where Quiet inspects
// sockets.
type Pausable struct {
	*Conn
	mu struct {
		sync.Mutex
		until, deadline time.Time
		data            []byte // received but not yet returned by Read
		err             error  // returned by Read once data is empty
	}
}

// Pause keeps Read from returning for d. If its deadline passes meanwhile, Read then fails and
// leaves the data for the next call.
func (c *Pausable) Pause(d time.Duration) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.mu.until = time.Now().Add(d)
}

// Read implements net.Conn.
func (c *Pausable) Read(b []byte) (int, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	unlocked := func(f func()) { c.mu.Unlock(); f(); c.mu.Lock() }
	var n int
	var err error
	if len(c.mu.data) == 0 && c.mu.err == nil {
		unlocked(func() { n, err = c.Conn.Read(b) })
		c.mu.data = append(c.mu.data, b[:n]...)
		if !os.IsTimeout(err) {
			c.mu.err = err
		}
	}
	left := time.Until(c.mu.until)
	unlocked(func() { time.Sleep(left) })
	switch {
	case os.IsTimeout(err), !c.mu.deadline.IsZero() && !time.Now().Before(c.mu.deadline):
		return 0, os.ErrDeadlineExceeded
	case len(c.mu.data) == 0:
		return 0, c.mu.err
	}
	n = copy(b, c.mu.data)
	c.mu.data = c.mu.data[n:]
	return n, nil
}

// SetDeadline implements net.Conn.
func (c *Pausable) SetDeadline(t time.Time) error {
	if err := c.SetReadDeadline(t); err != nil {
		return err
	}
	return c.SetWriteDeadline(t)
}

// SetReadDeadline implements net.Conn.
func (c *Pausable) SetReadDeadline(t time.Time) error {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.mu.deadline = t
	return c.Conn.SetReadDeadline(t)
}

// SyscallConn implements syscall.Conn without a file descriptor. The result's Control method only
// returns an error: a timeout if a read would block, and io.EOF otherwise.
func (c *Pausable) SyscallConn() (syscall.RawConn, error) { return rawConn{c: c}, nil }

type rawConn struct {
	syscall.RawConn
	c *Pausable
}

func (r rawConn) Control(func(uintptr)) error {
	r.c.mu.Lock()
	defer r.c.mu.Unlock()
	if len(r.c.mu.data) > 0 || r.c.mu.err != nil {
		return io.EOF
	}
	return os.ErrDeadlineExceeded
}
