package transport

import (
	"net"
	"sync/atomic"
	"time"
)

// smallRequest is more bytes than a heartbeat, a vote request or an empty append has.
const smallRequest = 1 << 10

// arrivals describes the requests larger than smallRequest, on all accepted connections.
type arrivals struct {
	bytes atomic.Uint64
	began atomic.Pointer[time.Time] // when the first byte of the latest one arrived
}

// incoming is an accepted connection, which records arrivals. One goroutine at a time uses it.
type incoming struct {
	net.Conn
	arrivals *arrivals
	size     int // of the current request so far
	began    time.Time
}

func (c *incoming) Read(b []byte) (int, error) {
	n, err := c.Conn.Read(b)
	if c.size == 0 {
		c.began = time.Now()
	}
	if c.size += n; c.size > smallRequest && n > 0 {
		c.arrivals.bytes.Add(uint64(n))
		c.arrivals.began.Store(new(c.began))
	}
	return n, err
}

// Write sends the reply, which ends the request.
func (c *incoming) Write(b []byte) (int, error) {
	c.size = 0
	return c.Conn.Write(b)
}
