//go:build linux || darwin || freebsd || netbsd || openbsd || dragonfly

package socket

import (
	"net"
	"syscall"

	"golang.org/x/sys/unix"
)

// nonblocking reports whether c is a socket in non-blocking mode, so that a deadline can interrupt
// its reads. A DialFunc that calls File and then Fd puts the socket in blocking mode.
func nonblocking(c net.Conn) (yes bool) {
	if _, ok := c.(interface{ simulated() }); ok {
		return true
	}
	s, ok := c.(syscall.Conn)
	if !ok {
		return false
	}
	raw, err := s.SyscallConn()
	if err != nil {
		return false
	}
	err = raw.Control(func(fd uintptr) {
		flags, err := unix.FcntlInt(fd, unix.F_GETFL, 0)
		yes = err == nil && flags&unix.O_NONBLOCK != 0
	})
	return yes && err == nil
}
