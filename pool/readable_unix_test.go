//go:build unix

package pool_test

import (
	"net"
	"syscall"
	"testing"

	"github.com/stretchr/testify/require"
)

// waitReadable blocks until c has data or an EOF to read. It consumes no data.
func waitReadable(t *testing.T, c net.Conn) {
	t.Helper()
	rc, err := c.(syscall.Conn).SyscallConn()
	require.NoError(t, err)
	err = rc.Read(func(fd uintptr) bool {
		_, _, err := syscall.Recvfrom(int(fd), make([]byte, 1), syscall.MSG_PEEK)
		return err != syscall.EAGAIN
	})
	require.NoError(t, err)
}
