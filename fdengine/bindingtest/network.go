package bindingtest

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/fdengine/fullduplex/internal/goroutine"
	"github.com/fdengine/fullduplex/internal/socket"
)

// side is a direction of a connection.
type side string

const (
	request side = "request"
	reply   side = "reply"
)

var errCut = errors.New("bindingtest: connection cut")

// network makes the connections of one client, and cuts at most one of them for each call of arm.
type network struct {
	timeout time.Duration // for the server to close after a half-close
	drip    atomic.Bool   // replies arrive one byte per Read

	// loneCaller is the id of a goroutine to which the engine may lend the connections, or 0.
	loneCaller  uint64
	callerWrote atomic.Bool // that goroutine has written

	mu struct {
		sync.Mutex
		conns   []*conn
		closed  bool
		cancels []func() // for the next Write to call

		side   side           // that is to be cut; empty: none
		at     int            // bytes that each connection may carry in that direction
		passed map[*conn]int  // those bytes, since arm
		wrote  map[*conn]bool // connections written to since arm
		victim *conn          // the first one to exceed at; nil: none yet
		spares bool           // only the connections in wrote may still be cut
	}
}

// dial implements DialFunc.
func (n *network) dial(ctx context.Context, kind, addr string) (net.Conn, error) {
	raw, err := new(net.Dialer).DialContext(ctx, kind, addr)
	if err != nil {
		return nil, err
	}

	socket, ok := raw.(halfCloser)
	n.mu.Lock()
	defer n.mu.Unlock()
	if !ok || n.mu.closed {
		_ = raw.Close()
		return nil, fmt.Errorf("bindingtest: the trial is over, or %q is no stream network", kind)
	}

	c := &conn{network: n, socket: socket, drained: make(chan struct{})}
	c.Conn, c.feed = net.Pipe()
	n.mu.conns = append(n.mu.conns, c)
	go c.relayReplies()
	if n.loneCaller != 0 {
		return lendable{conn: c}, nil
	}
	return c, nil
}

// arm cuts the first connection that carries more than at further bytes in direction s.
func (n *network) arm(s side, at int) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.mu.side = s
	n.mu.at = at
	n.mu.passed = map[*conn]int{}
	n.mu.wrote = map[*conn]bool{}
	n.mu.victim = nil
	n.mu.spares = false
}

// spareOthers limits the cut to the connections that were written to since arm. A later reply on
// another one, such as that of a background check, says nothing about the call.
func (n *network) spareOthers() {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.mu.spares = true
}

// beforeNextWrite has cancel called when the client next writes. Its call is then either part of
// that write or still queued, whatever the speed of the server.
func (n *network) beforeNextWrite(cancel func()) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.mu.cancels = append(n.mu.cancels, cancel)
}

func (n *network) takeCancels() (cancels []func()) {
	n.mu.Lock()
	defer n.mu.Unlock()
	cancels, n.mu.cancels = n.mu.cancels, nil
	return cancels
}

// admit returns how many of size bytes c may carry in direction s. If that is less, c must be cut.
func (n *network) admit(c *conn, s side, size int) int {
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.mu.spares && !n.mu.wrote[c] {
		return size
	}
	if s == request && n.mu.side != "" {
		n.mu.wrote[c] = true
	}
	if s != n.mu.side || n.mu.victim != nil {
		return size
	}
	if left := n.mu.at - n.mu.passed[c]; size > left {
		n.mu.victim = c
		return left
	}
	n.mu.passed[c] += size
	return size
}

// state reports whether a connection was cut, and whether several were written to since arm.
func (n *network) state() (cut, several bool) {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.mu.victim != nil, len(n.mu.wrote) > 1 || n.mu.victim != nil && !n.mu.wrote[n.mu.victim]
}

// pauseUnlessLent gives the engine's writer and reader time to become idle, unless the lone caller has
// written already. The engine lends a connection only while both are idle, and a caller that makes its
// next call at once can get ahead of them every time.
func (n *network) pauseUnlessLent() {
	if !n.callerWrote.Load() {
		time.Sleep(time.Millisecond)
	}
}

// close ends all connections, and waits until the server has closed them too.
func (n *network) close() (err error) {
	n.mu.Lock()
	n.mu.closed = true
	conns := n.mu.conns
	n.mu.Unlock()
	for _, c := range conns {
		_ = c.Close()
	}
	for _, c := range conns {
		<-c.drained
		if errors.Is(c.readErr, os.ErrDeadlineExceeded) {
			err = fmt.Errorf("the server kept a half-closed connection open for %v", n.timeout)
		}
	}
	return err
}

type halfCloser interface {
	net.Conn
	CloseWrite() error
}

// conn is the client's view of a connection. Requests go straight to the socket. Replies pass
// through a pipe, so that the socket can be read to its end after the client has gone.
type conn struct {
	net.Conn          // the client's end of the pipe
	feed     net.Conn // the other end
	network  *network
	socket   halfCloser

	endOnce sync.Once
	drained chan struct{} // closed after the server's close
	readErr error         // that ended the relay; valid once drained is closed
}

// relayReplies copies replies to the client until the cut, and discards the rest.
func (c *conn) relayReplies() {
	defer close(c.drained)
	defer c.feed.Close()
	defer c.socket.Close()

	buf := make([]byte, 16<<10)
	for c.readErr == nil {
		var n int
		n, c.readErr = c.socket.Read(buf)
		if n == 0 {
			continue
		}

		allowed := c.network.admit(c, reply, n)
		size := len(buf)
		if c.network.drip.Load() {
			size = 1
		}
		for piece := range slices.Chunk(buf[:allowed], size) {
			_, _ = c.feed.Write(piece) // fails at once if the client has closed
		}

		if allowed < n {
			c.endRequests()
			_, c.readErr = io.Copy(io.Discard, c.socket)
			return
		}
	}
}

// endRequests half-closes the socket, after which the server has timeout to finish.
func (c *conn) endRequests() {
	c.endOnce.Do(func() {
		_ = c.socket.CloseWrite() // fails only if the server is gone
		_ = c.socket.SetReadDeadline(time.Now().Add(c.network.timeout))
	})
}

// Write returns from a cut only after the server has dealt with the bytes before it.
func (c *conn) Write(b []byte) (int, error) {
	for _, cancel := range c.network.takeCancels() {
		cancel()
	}
	allowed := c.network.admit(c, request, len(b))
	n, err := c.socket.Write(b[:allowed])
	if err != nil || allowed == len(b) {
		return n, err
	}
	_ = c.Close()
	<-c.drained
	return n, errCut
}

// Close lets the server run everything that was written, as a kernel's send buffer would.
func (c *conn) Close() error {
	c.endRequests()
	return c.Conn.Close()
}

// ExactWrite makes the engine trust the count of a failed Write, as it does for a TCP socket.
func (*conn) ExactWrite() bool { return true }

func (c *conn) LocalAddr() net.Addr                { return c.socket.LocalAddr() }
func (c *conn) RemoteAddr() net.Addr               { return c.socket.RemoteAddr() }
func (c *conn) SetWriteDeadline(t time.Time) error { return c.socket.SetWriteDeadline(t) }

func (c *conn) SetDeadline(t time.Time) error {
	return errors.Join(c.SetReadDeadline(t), c.SetWriteDeadline(t))
}

// lendable is a conn that the engine treats as a socket of package net.
type lendable struct {
	*conn
	socket.Simulated
}

func (c lendable) Write(b []byte) (int, error) {
	if goroutine.ID() == c.network.loneCaller {
		c.network.callerWrote.Store(true)
	}
	return c.conn.Write(b)
}
