// Package cutter breaks a server's connections on purpose, so that jobsub demo can show a replay.
package cutter

import (
	"net"
	"sync/atomic"
)

// Listener wraps l so that it cuts connections. Once a connection has read the number of bytes
// given by every, it is closed in place of its next write. The server has then received requests
// whose replies the client never sees. The cuts argument limits how many connections are closed.
func Listener(l net.Listener, cuts int, every int64) net.Listener {
	wrapped := &listener{Listener: l, every: every}
	wrapped.cutsLeft.Store(int64(cuts))
	return wrapped
}

type listener struct {
	net.Listener
	every    int64
	cutsLeft atomic.Int64 // negative once the cuts are used up
}

func (l *listener) Accept() (net.Conn, error) {
	c, err := l.Listener.Accept()
	if err != nil {
		return nil, err
	}
	return &conn{Conn: c, listener: l}, nil
}

type conn struct {
	net.Conn
	listener *listener
	received atomic.Int64 // bytes; reset by the cut, so that one connection uses up one cut
}

func (c *conn) Read(p []byte) (int, error) {
	n, err := c.Conn.Read(p)
	c.received.Add(int64(n))
	return n, err
}

func (c *conn) Write(p []byte) (int, error) {
	if c.received.Load() >= c.listener.every && c.listener.cutsLeft.Add(-1) >= 0 {
		c.received.Store(0)
		_ = c.Close() // the write below reports it
	}
	return c.Conn.Write(p)
}
