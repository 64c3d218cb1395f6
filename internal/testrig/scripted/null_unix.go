//go:build unix

package scripted

import (
	"net"
	"os"
	"syscall"
)

// blocking returns a duplicate of c in blocking mode. For a server with few connections, blocking
// reads are cheaper than the network poller.
func blocking(c *net.TCPConn) (*os.File, error) {
	f, err := c.File()
	if err != nil {
		return nil, err
	}
	return f, syscall.SetNonblock(int(f.Fd()), false)
}
