package transport

import (
	"net"
	"sync/atomic"
)

// smallRequest is more bytes than a heartbeat, a vote request or an empty append has.
const smallRequest = 1 << 10

// incoming is an accepted connection, which counts the bytes of requests larger than smallRequest.
// One goroutine at a time uses it.
type incoming struct {
	net.Conn
	received *atomic.Uint64
	size     int // of the current request so far
}

func (c *incoming) Read(b []byte) (int, error) {
	n, err := c.Conn.Read(b)
	if c.size += n; c.size > smallRequest {
		c.received.Add(uint64(n))
	}
	return n, err
}

// Write sends the reply, which ends the request.
func (c *incoming) Write(b []byte) (int, error) {
	c.size = 0
	return c.Conn.Write(b)
}
