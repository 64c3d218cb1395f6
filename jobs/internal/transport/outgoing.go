package transport

import (
	"net"
	"os"
	"sync/atomic"
	"time"
)

const (
	// idleTimeout ends an RPC that makes no progress. One that does may take any time.
	idleTimeout = 10 * time.Second
	// maxWriteStall replaces it for a snapshot to a node that reports no progress.
	maxWriteStall = time.Minute
	// writeChunk is the most that has to leave within one timeout.
	writeChunk = 256 << 10
)

// outgoing is a dialed connection. It replaces Raft's fixed deadline with one that follows progress.
// A finished write proves little, as buffers on the way hold megabytes, so the other node's reports
// count too. One RPC at a time uses it.
type outgoing struct {
	net.Conn
	progress func() Progress // of the node at the other end
	allowed  time.Duration   // by Raft for the current RPC; hours per gigabyte of a snapshot

	// The timer runs during a read or write. It closes the connection, since a TLS write cannot be
	// resumed after a deadline.
	timer   *time.Timer
	busy    atomic.Bool
	expired atomic.Bool
}

func newOutgoing(conn net.Conn, progress func() Progress) *outgoing {
	c := &outgoing{Conn: conn, progress: progress}
	c.timer = time.AfterFunc(time.Hour, c.expire)
	c.timer.Stop()
	return c
}

func (c *outgoing) expire() {
	switch left := idleTimeout - time.Since(c.progress().worked); {
	case !c.busy.Load():
	case left > 0:
		c.timer.Reset(left)
	default:
		c.expired.Store(true)
		_ = c.Conn.Close()
	}
}

func (c *outgoing) SetDeadline(t time.Time) error {
	c.allowed = time.Until(t)
	return nil
}

// within runs one read or write. A node that reports no progress gets the fallback as its timeout,
// since it is silent while it installs a snapshot.
func (c *outgoing) within(fallback time.Duration, op func([]byte) (int, error), b []byte) (int, error) {
	timeout := idleTimeout
	if fallback > idleTimeout && !c.progress().reports {
		timeout = fallback
	}
	c.busy.Store(true)
	c.timer.Reset(timeout)
	n, err := op(b)
	c.busy.Store(false)
	c.timer.Stop()
	if err != nil && c.expired.Load() {
		err = os.ErrDeadlineExceeded
	}
	return n, err
}

func (c *outgoing) Read(b []byte) (int, error) { return c.within(c.allowed, c.Conn.Read, b) }

func (c *outgoing) Write(b []byte) (written int, err error) {
	for n := 0; written < len(b) && err == nil; written += n {
		n, err = c.within(min(c.allowed, maxWriteStall), c.Conn.Write, b[written:min(len(b), written+writeChunk)])
	}
	return written, err
}
