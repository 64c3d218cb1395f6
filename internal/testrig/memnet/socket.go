package memnet

import (
	"io"
	"os"
	"syscall"

	"github.com/fdengine/fullduplex/internal/socket"
)

// Socket is a Conn that the engine treats as a socket of package net: it may write requests from their
// own memory, and lend the connection to a lone caller. pool.Conn.Quiet can inspect it, on systems
// where Quiet inspects sockets.
type Socket struct {
	*Conn
	socket.Simulated
}

// SyscallConn implements syscall.Conn without a file descriptor, as [Pausable.SyscallConn] does.
func (s Socket) SyscallConn() (syscall.RawConn, error) { return peeker{c: s.Conn}, nil }

type peeker struct {
	syscall.RawConn
	c *Conn
}

func (p peeker) Control(func(uintptr)) error {
	c := p.c
	c.p.mu.Lock()
	defer c.p.mu.Unlock()
	if l := &c.p.mu.lanes[1-c.side]; c.p.mu.ends[c.side].closed || l.readyLocked() > 0 || l.atEndLocked() != nil {
		return io.EOF
	}
	return os.ErrDeadlineExceeded
}
