//go:build unix

package scripted

import (
	"net"
	"os"
	"syscall"
)

// blocking returns a copy of c whose reads block their thread: for a server of few connections that is cheaper than the
// poller.
func blocking(c *net.TCPConn) (*os.File, error) {
	f, err := c.File()
	if err != nil {
		return nil, err
	}
	return f, syscall.SetNonblock(int(f.Fd()), false)
}
