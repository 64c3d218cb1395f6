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

// SetDeadline ignores Raft's deadline.
func (c *outgoing) SetDeadline(time.Time) error { return nil }

// withTimeout runs one read or write under idleTimeout.
func (c *outgoing) withTimeout(op func([]byte) (int, error), b []byte) (int, error) {
	c.busy.Store(true)
	c.timer.Reset(idleTimeout)
	n, err := op(b)
	c.busy.Store(false)
	c.timer.Stop()
	if err != nil && c.expired.Load() {
		err = os.ErrDeadlineExceeded
	}
	return n, err
}

func (c *outgoing) Read(b []byte) (int, error) { return c.withTimeout(c.Conn.Read, b) }

func (c *outgoing) Write(b []byte) (written int, err error) {
	for n := 0; written < len(b) && err == nil; written += n {
		n, err = c.withTimeout(c.Conn.Write, b[written:min(len(b), written+writeChunk)])
	}
	return written, err
}
