// Package memsocket makes an in-memory connection simulate a socket of package net. The engine may
// then write requests without copying them, and lend the connection to a lone caller.
//
// It is separate from memnet, which the benchmarks also compile against older releases.
package memsocket

import (
	"io"
	"os"
	"syscall"

	"github.com/fdengine/fullduplex/internal/socket"
	"github.com/fdengine/fullduplex/internal/testrig/memnet"
)

// Socket is an in-memory connection that simulates a socket. pool.Conn.Quiet can inspect it on the
// systems where Quiet inspects real sockets.
type Socket struct {
	*memnet.Conn
	socket.Simulated
}

// SyscallConn implements syscall.Conn without a file descriptor, as [memnet.Pausable.SyscallConn] does.
func (s Socket) SyscallConn() (syscall.RawConn, error) { return peeker{c: s.Conn}, nil }

type peeker struct {
	syscall.RawConn
	c *memnet.Conn
}

func (p peeker) Control(func(uintptr)) error {
	if p.c.Readable() {
		return io.EOF
	}
	return os.ErrDeadlineExceeded
}
