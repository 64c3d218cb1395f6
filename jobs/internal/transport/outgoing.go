package transport

import (
	"net"
	"os"
	"sync/atomic"
	"time"
)

const (
	// idleTimeout is how long an RPC may make no progress before it fails. An RPC that makes
	// progress has no time limit.
	idleTimeout = 10 * time.Second
	// maxWriteStall replaces idleTimeout for writing a snapshot to a node that does not send
	// progress reports.
	maxWriteStall = time.Minute
	// writeChunk is the size in bytes of the pieces that a large write is split into. Each piece
	// has its own timeout.
	writeChunk = 256 << 10
)

// outgoing is a dialed connection. It replaces Raft's fixed deadline with an idle timeout that
// progress extends. A completed write proves little, since network buffers hold megabytes, so the
// other node's progress reports count too. One RPC at a time uses the connection.
type outgoing struct {
	net.Conn
	progress func() Progress // returns the progress of the node at the other end
	allowed  time.Duration   // Raft's timeout for the current RPC; hours per gigabyte for a snapshot

	// timer runs during a read or write. On expiry it closes the connection. A deadline is not used
	// because a TLS write cannot be resumed after one.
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

// withTimeout runs one read or write under idleTimeout. If the other node does not send progress
// reports, it uses the longer of idleTimeout and the fallback argument, because such a node is
// silent while it installs a snapshot.
func (c *outgoing) withTimeout(fallback time.Duration, op func([]byte) (int, error), b []byte) (int, error) {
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

func (c *outgoing) Read(b []byte) (int, error) { return c.withTimeout(c.allowed, c.Conn.Read, b) }

func (c *outgoing) Write(b []byte) (written int, err error) {
	for n := 0; written < len(b) && err == nil; written += n {
		n, err = c.withTimeout(min(c.allowed, maxWriteStall), c.Conn.Write, b[written:min(len(b), written+writeChunk)])
	}
	return written, err
}
