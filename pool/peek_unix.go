//go:build linux || darwin || freebsd || netbsd || openbsd || dragonfly

package pool

import (
	"io"
	"sync"
	"syscall"
)

// peekSocket checks whether a socket has a byte to read, without consuming it or blocking. It
// returns io.EOF if the peer closed the connection. ok is false if the connection is not a socket.
func (c *Conn) peekSocket() (n int, ok bool, err error) {
	rc := c.socket
	if rc == nil {
		s, ok := c.raw.(syscall.Conn)
		if !ok {
			return 0, false, nil
		}
		if rc, err = s.SyscallConn(); err != nil {
			return 0, false, nil
		}
	}
	p := peekers.Get().(*peeker)
	// Use Control, because rc.Read is subject to the read deadline and waits for other readers.
	err = rc.Control(p.control)
	n, peeked := p.n, p.err
	p.n, p.err = 0, nil
	peekers.Put(p)
	switch {
	case err != nil:
		return 0, true, err
	case peeked != nil:
		return 0, peeked != syscall.ENOTSOCK, peeked
	case n == 0:
		return 0, true, io.EOF
	}
	return n, true, nil
}

// peeker holds the callback and the result of a peek, so that a peek does not allocate.
type peeker struct {
	control func(fd uintptr)
	buf     [1]byte
	n       int
	err     error
}

var peekers = sync.Pool{New: func() any {
	p := new(peeker)
	p.control = func(fd uintptr) {
		for p.err = syscall.EINTR; p.err == syscall.EINTR; {
			p.n, _, p.err = syscall.Recvfrom(int(fd), p.buf[:], syscall.MSG_PEEK|syscall.MSG_DONTWAIT)
		}
	}
	return p
}}
