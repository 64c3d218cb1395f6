package transport

import (
	"net"
	"sync/atomic"
)

// smallRequest is an upper bound on the size, in bytes, of a heartbeat, a vote request or an empty
// append.
const smallRequest = 1 << 10

// incoming is an accepted connection, which counts the bytes of requests larger than smallRequest.
// One goroutine at a time uses it.
type incoming struct {
	net.Conn
	received *atomic.Uint64
	size     int // bytes read of the current request
}

func (c *incoming) Read(b []byte) (int, error) {
	n, err := c.Conn.Read(b)
	c.size += n
	if c.size > smallRequest {
		c.received.Add(uint64(n))
	}
	return n, err
}

// Write sends a reply and resets the byte count for the next request.
func (c *incoming) Write(b []byte) (int, error) {
	c.size = 0
	return c.Conn.Write(b)
}
