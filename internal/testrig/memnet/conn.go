package memnet

import (
	"io"
	"net"
	"os"
	"syscall"
	"time"
)

// Conn is one end of a Pipe. It is safe for concurrent use; concurrent Writes are serialized and do
// not interleave, as on a socket. Errors other than io.EOF are *net.OpError, and match
// net.ErrClosed, os.ErrDeadlineExceeded, syscall.EPIPE or syscall.ECONNRESET under errors.Is.
type Conn struct {
	p             *pair
	side          int
	local, remote Addr
}

var _ net.Conn = (*Conn)(nil)

// Out returns the direction that this end writes to.
func (c *Conn) Out() *Lane { return &Lane{p: c.p, i: c.side} }

// In returns the direction that this end reads from.
func (c *Conn) In() *Lane { return &Lane{p: c.p, i: 1 - c.side} }

// Read returns bytes that have arrived, and blocks while there are none. After the peer's Close or
// CloseWrite, or a cut, it returns the remaining bytes and then io.EOF or the reset error.
func (c *Conn) Read(b []byte) (int, error) {
	n, err := c.read(b)
	if err != nil && err != io.EOF {
		err = c.opError("read", err)
	}
	return n, err
}

func (c *Conn) read(b []byte) (int, error) {
	c.p.mu.Lock()
	defer c.p.mu.Unlock()
	e, l := &c.p.mu.ends[c.side], &c.p.mu.lanes[1-c.side]
	for {
		switch {
		case e.closed:
			return 0, net.ErrClosed
		case e.read.expired:
			return 0, os.ErrDeadlineExceeded
		case len(b) == 0:
			return 0, nil
		}
		if n := l.takeLocked(b); n > 0 {
			return n, nil
		}
		if err := l.atEndLocked(); err != nil {
			return 0, err
		}
		l.wanted += len(b)
		if l.size < 0 {
			l.writeable.Broadcast()
		}
		l.readable.Wait()
		l.wanted -= len(b)
	}
}

// Readable reports whether a Read would return at once, with data or with the end of the connection.
func (c *Conn) Readable() bool {
	c.p.mu.Lock()
	defer c.p.mu.Unlock()
	l := &c.p.mu.lanes[1-c.side]
	return c.p.mu.ends[c.side].closed || l.readyLocked() > 0 || l.atEndLocked() != nil
}

// Write blocks until the buffer has accepted all of b. On failure it returns the exact number of
// bytes accepted. The peer's Close is noticed only when its EOF arrives, so during a delay or stall
// Write accepts bytes that will never be read, as on a socket.
func (c *Conn) Write(b []byte) (int, error) {
	n, err := c.write(b)
	if err != nil {
		err = c.opError("write", err)
	}
	return n, err
}

func (c *Conn) write(b []byte) (n int, err error) {
	c.p.mu.Lock()
	defer c.p.mu.Unlock()
	l := &c.p.mu.lanes[c.side]
	for l.writing {
		if err := c.writeErrLocked(); err != nil {
			return 0, err
		}
		l.writeable.Wait()
	}
	l.writing = true
	defer func() {
		l.writing = false
		l.writeable.Broadcast()
	}()
	if err := c.writeErrLocked(); err != nil || len(b) == 0 {
		return 0, err
	}
	l.writes++
	for n < len(b) {
		if err := c.writeErrLocked(); err != nil {
			return n, err
		}
		want := b[n:]
		if s := l.faults.short; s.err != nil {
			if n >= s.n {
				return n, s.err
			}
			want = want[:min(len(want), s.n-n)]
		}
		m := l.acceptLocked(want)
		n += m
		if m == 0 {
			l.writeable.Wait()
		}
	}
	return n, nil
}

// writeErrLocked returns the error that a Write must fail with now, including an expired deadline,
// or nil.
func (c *Conn) writeErrLocked() error {
	if e := &c.p.mu.ends[c.side]; !e.closed && e.write.expired {
		return os.ErrDeadlineExceeded
	}
	return c.refusedLocked()
}

// refusedLocked returns the error that permanently prevents writes on this end, or nil.
func (c *Conn) refusedLocked() error {
	e := &c.p.mu.ends[c.side]
	l := &c.p.mu.lanes[c.side]
	back := &c.p.mu.lanes[1-c.side]
	switch {
	case e.closed:
		return net.ErrClosed
	case l.writeErr != nil:
		return l.writeErr
	case l.readerClosed && back.endSeenLocked():
		return syscall.EPIPE
	}
	return nil
}

// Close closes this end, and its blocked calls return net.ErrClosed. The peer reads the bytes
// already accepted and then io.EOF, and its writes fail with EPIPE. A second Close returns
// net.ErrClosed.
func (c *Conn) Close() error {
	c.p.mu.Lock()
	defer c.p.mu.Unlock()
	if !c.closeLocked() {
		return c.opError("close", net.ErrClosed)
	}
	c.p.mu.lanes[c.side].endLocked(io.EOF)
	return nil
}

func (c *Conn) closeLocked() bool {
	e := &c.p.mu.ends[c.side]
	if e.closed {
		return false
	}
	e.closed = true
	e.read.setLocked(c.p, time.Time{}, nil)
	e.write.setLocked(c.p, time.Time{}, nil)
	c.p.mu.lanes[1-c.side].readerClosed = true
	c.p.mu.lanes[0].wakeLocked()
	c.p.mu.lanes[1].wakeLocked()
	return true
}

// CloseWrite sends EOF to the peer. Reads continue to work, and later writes fail with EPIPE.
func (c *Conn) CloseWrite() error {
	c.p.mu.Lock()
	defer c.p.mu.Unlock()
	l := &c.p.mu.lanes[c.side]
	if err := c.refusedLocked(); err != nil {
		return c.opError("close", err)
	}
	l.writeErr = syscall.EPIPE
	l.endLocked(io.EOF)
	l.wakeLocked()
	return nil
}

// Reset closes this end abruptly, like SetLinger(0) and Close on a socket. Buffered bytes in both
// directions are lost, and the peer's calls fail with ECONNRESET, even during a stall.
func (c *Conn) Reset() error {
	c.p.mu.Lock()
	defer c.p.mu.Unlock()
	c.p.cutLocked(Cut{Reset: true, Drop: true})
	if !c.closeLocked() {
		return c.opError("close", net.ErrClosed)
	}
	return nil
}

// Freeze stops delivery in both directions; Thaw resumes it. See Lane.Freeze.
func (c *Conn) Freeze() { c.In().Freeze(); c.Out().Freeze() }

// Thaw undoes Freeze and StallAt in both directions.
func (c *Conn) Thaw() { c.In().Thaw(); c.Out().Thaw() }

// Closed reports whether Close or Reset was called on this end.
func (c *Conn) Closed() bool {
	c.p.mu.Lock()
	defer c.p.mu.Unlock()
	return c.p.mu.ends[c.side].closed
}

// ExactWrite reports whether a failed Write claims to return the exact number of bytes accepted. It
// is true unless SetExactWrite changed it. The actual count is always exact.
func (c *Conn) ExactWrite() bool {
	c.p.mu.Lock()
	defer c.p.mu.Unlock()
	return !c.p.mu.ends[c.side].inexact
}

// SetExactWrite sets the result of ExactWrite, to test code that must handle inexact write counts.
func (c *Conn) SetExactWrite(exact bool) {
	c.p.mu.Lock()
	defer c.p.mu.Unlock()
	c.p.mu.ends[c.side].inexact = !exact
}

func (c *Conn) LocalAddr() net.Addr  { return c.local }
func (c *Conn) RemoteAddr() net.Addr { return c.remote }

func (c *Conn) SetDeadline(t time.Time) error      { return c.setDeadlines(t, true, true) }
func (c *Conn) SetReadDeadline(t time.Time) error  { return c.setDeadlines(t, true, false) }
func (c *Conn) SetWriteDeadline(t time.Time) error { return c.setDeadlines(t, false, true) }

func (c *Conn) setDeadlines(t time.Time, read, write bool) error {
	c.p.mu.Lock()
	defer c.p.mu.Unlock()
	e := &c.p.mu.ends[c.side]
	if e.closed {
		return c.opError("set", net.ErrClosed)
	}
	if read {
		e.read.setLocked(c.p, t, c.p.mu.lanes[1-c.side].readable.Broadcast)
	}
	if write {
		e.write.setLocked(c.p, t, c.p.mu.lanes[c.side].writeable.Broadcast)
	}
	return nil
}

func (c *Conn) opError(op string, err error) error {
	if no, ok := err.(syscall.Errno); ok {
		err = os.NewSyscallError(op, no)
	}
	return &net.OpError{Op: op, Net: "mem", Source: c.local, Addr: c.remote, Err: err}
}
