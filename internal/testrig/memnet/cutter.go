package memnet

import (
	"context"
	"net"
	"sync/atomic"
	"syscall"
	"time"
)

// WriteCutter breaks one connection within a write that the test selects by its content. Its
// connections report exactly how many bytes they have written.
type WriteCutter struct {
	// Keep returns how many bytes of a write get through, or a negative number to let it pass.
	Keep func(write []byte) int
	// LoseReplies also loses the replies to the bytes that got through.
	LoseReplies bool

	armed atomic.Bool
}

// cutDelay lets the server answer the bytes that got through, before the write fails.
const cutDelay = 10 * time.Millisecond

// DialFunc opens a connection.
type DialFunc = func(ctx context.Context, network, addr string) (net.Conn, error)

// Arm makes the next write that Keep selects fail.
func (w *WriteCutter) Arm() { w.armed.Store(true) }

// Armed reports whether that write is still to come.
func (w *WriteCutter) Armed() bool { return w.armed.Load() }

// Wrap returns dial with its connections under the control of w.
func (w *WriteCutter) Wrap(dial DialFunc) DialFunc {
	return func(ctx context.Context, network, addr string) (net.Conn, error) {
		conn, err := dial(ctx, network, addr)
		if err != nil {
			return nil, err
		}
		return &cutterConn{Conn: conn, cutter: w}, nil
	}
}

type cutterConn struct {
	net.Conn
	cutter *WriteCutter
	deaf   atomic.Bool
}

func (*cutterConn) ExactWrite() bool { return true }

func (c *cutterConn) Write(b []byte) (int, error) {
	keep := c.cutter.Keep(b)
	if keep < 0 || !c.cutter.armed.Swap(false) {
		return c.Conn.Write(b)
	}

	c.deaf.Store(c.cutter.LoseReplies)
	n, _ := c.Conn.Write(b[:keep])
	time.Sleep(cutDelay)
	return n, syscall.EPIPE
}

func (c *cutterConn) Read(b []byte) (int, error) {
	n, err := c.Conn.Read(b)
	if c.deaf.Load() {
		time.Sleep(2 * cutDelay) // the write fails first
		return 0, syscall.ECONNRESET
	}
	return n, err
}
