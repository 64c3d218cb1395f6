package pool

import (
	"errors"
	"net"
	"time"

	"golang.org/x/sys/unix"
)

const (
	// tcpUserTimeout limits how many milliseconds sent data may stay unacknowledged (RFC 5482).
	tcpUserTimeout = unix.TCP_USER_TIMEOUT
	// tcpNotSentLowat limits how many unsent bytes the kernel buffers before a write blocks.
	tcpNotSentLowat = unix.TCP_NOTSENT_LOWAT
	// maxKeepAlive is the largest TCP_KEEPIDLE that the kernel accepts.
	maxKeepAlive = 32767 * time.Second
)

// setTCP sets a TCP-level socket option on c. It ignores an option that the kernel does not
// support, as on gVisor, since keepalive and the caller's timeouts still detect a dead peer.
func setTCP(c *net.TCPConn, option, value int) error {
	rc, err := c.SyscallConn()
	if err != nil {
		return err
	}
	var set error
	err = rc.Control(func(fd uintptr) {
		set = unix.SetsockoptInt(int(fd), unix.IPPROTO_TCP, option, value)
	})
	if set == unix.ENOPROTOOPT || set == unix.EOPNOTSUPP {
		set = nil
	}
	return errors.Join(err, set)
}
