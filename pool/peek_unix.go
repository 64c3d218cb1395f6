//go:build linux || darwin || freebsd || netbsd || openbsd || dragonfly

package pool

import (
	"io"
	"net"
	"syscall"
)

// peekSocket checks whether a socket has a byte to read, without consuming it or blocking. It
// returns io.EOF if the peer closed the connection. ok is false if the connection is not a socket.
func peekSocket(raw net.Conn) (n int, ok bool, err error) {
	s, ok := raw.(syscall.Conn)
	if !ok {
		return 0, false, nil
	}
	rc, err := s.SyscallConn()
	if err != nil {
		return 0, false, nil
	}
	var peeked error
	// Use Control, because rc.Read is subject to the read deadline and waits for other readers.
	err = rc.Control(func(fd uintptr) {
		for peeked = syscall.EINTR; peeked == syscall.EINTR; {
			n, _, peeked = syscall.Recvfrom(int(fd), make([]byte, 1), syscall.MSG_PEEK|syscall.MSG_DONTWAIT)
		}
	})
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
