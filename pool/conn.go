package pool

import (
	"context"
	"net"
	"runtime"
	"sync/atomic"
	"time"

	"github.com/fdengine/fullduplex/panics"
)

// Leaser lends connections one holder at a time. Pool is the usual one; spilling from one pool to a
// second is a ten-line Leaser on top (see the example). Each lease ends with exactly one call of
// Put or Remove.
type Leaser interface {
	// Lease returns a connection that has answered one round trip on its handshake. It makes one
	// attempt: when no idle connection can be used it dials once, and the caller pauses between
	// attempts (see Backoff). It blocks at most until ctx ends, or else until a connection is free
	// and then as long as a dial may take. Errors: *DialError; ErrClosed; ErrFull; ctx.Err(). One
	// for which IsPermanent reports true will not heal by dialing again (wrong password, bad
	// certificate).
	Lease(ctx context.Context) (*Conn, error)
	// Put takes back a connection that ended cleanly: at a frame boundary, nothing unanswered.
	Put(c *Conn)
	// Remove takes back a connection that must carry no further command, and closes it. A non-nil
	// why makes the next dial fence the old session (Dial.Fence). The exception is io.EOF on a
	// connection that is not marked: see Conn.MarkBroken.
	Remove(c *Conn, why error)
}

// Conn is one lease of a connection: each Lease returns a new one, and its holder drops it at Put
// or Remove. The embedded net.Conn is the stream to read and write; under TLS that is the
// *tls.Conn.
type Conn struct {
	net.Conn
	Session any    // what the handshake learned (for redis: the client id); opaque here
	Unread  []byte // bytes read past the last handshake reply; the holder parses them first and sets nil
	// NotAtomic is why the server would run the requests of a transaction one by one, as the handshake
	// has found out; nil: it runs all of them or none.
	NotAtomic error

	raw     net.Conn // below TLS
	addr    string   // that was dialed
	created time.Time
	handoff *atomic.Bool // of the connection: shared by its successive leases
	owner   *Pool        // nil when not from a Pool

	broken     bool // see MarkBroken
	peerClosed bool // the peer ended it in a way that needs a fence

	expiry *time.Timer // closes the connection unless it is lent before; guarded by owner.mu, set while idle
}

// NewConn wraps stream, whose raw socket is raw (the same value when there is no TLS), as a Conn
// dialed at created. For Leasers other than Pool, and tests.
func NewConn(stream, raw net.Conn, created time.Time) *Conn {
	return &Conn{Conn: stream, raw: raw, created: created, handoff: new(atomic.Bool)}
}

// lend starts another lease of c. Each has a Conn of its own, so that a Put or Remove by an earlier
// holder is recognised even when the connection is out again.
func (c *Conn) lend() *Conn {
	return &Conn{
		Conn: c.Conn, Session: c.Session, NotAtomic: c.NotAtomic,
		raw: c.raw, addr: c.addr, created: c.created, handoff: c.handoff, owner: c.owner,
	}
}

// Owner is the Pool that lent c, as a Leaser for Put and Remove; nil when NewConn made c. For
// Leasers that lend from several pools.
func (c *Conn) Owner() Leaser {
	if c.owner == nil {
		return nil
	}
	return c.owner
}

// Addr is the address that was dialed; empty when NewConn made c.
func (c *Conn) Addr() string { return c.addr }

// Created is the time of the dial, for age limits.
func (c *Conn) Created() time.Time { return c.created }

// ExactWrite says whether the count returned by a failed Write is exactly what the kernel accepted.
// True for *net.TCPConn and *net.UnixConn, except on windows, and for a connection with a method
// ExactWrite() bool that says so. False for TLS, where a record may be lost as a whole after it was
// counted.
func (c *Conn) ExactWrite() bool {
	switch v := c.Conn.(type) {
	case *net.TCPConn, *net.UnixConn:
		return runtime.GOOS != "windows"
	case interface{ ExactWrite() bool }:
		exact := false // also when it panics
		_ = panics.Isolate("conn.ExactWrite", func() error { exact = v.ExactWrite(); return nil })
		return exact
	}
	return false
}

// Abort closes the raw socket at once, without a TLS alert, which could block. Safe from any
// goroutine, any number of times; it makes blocked reads and writes return. A Close that panics, or
// ends its goroutine, is an error.
func (c *Conn) Abort() error { return panics.Isolate("conn.Close", c.raw.Close) }

// SetDeadline, SetReadDeadline and SetWriteDeadline are the connection's, and some connections have
// none (an SSH tunnel): then they return its error. A panic in them is an error too, and closes the
// connection, so that nobody waits for a deadline that was not set.
func (c *Conn) SetDeadline(t time.Time) error { return c.setDeadline(c.Conn.SetDeadline, t) }

// SetReadDeadline: see SetDeadline.
func (c *Conn) SetReadDeadline(t time.Time) error { return c.setDeadline(c.Conn.SetReadDeadline, t) }

// SetWriteDeadline: see SetDeadline.
func (c *Conn) SetWriteDeadline(t time.Time) error { return c.setDeadline(c.Conn.SetWriteDeadline, t) }

func (c *Conn) setDeadline(set func(time.Time) error, t time.Time) error {
	err := panics.Catch("conn.SetDeadline", func() error { return set(t) })
	if _, panicked := err.(*panics.Error); panicked {
		_ = c.Abort() // err says more
	}
	return err
}

// MarkBroken records that c must carry no further request, and that the server may still hold some.
// Put then closes c and fences its session. So does Remove with an error, even after an orderly
// close: a proxy may close the client's side and still deliver requests. Only the holder may call it.
func (c *Conn) MarkBroken() { c.broken = true }

// Broken reports whether the holder has called MarkBroken.
func (c *Conn) Broken() bool { return c.broken }

// MarkHandoff asks the holder to end its session cleanly and Put the connection soon. Options.OnPut
// can move it then; without that hook it is closed. Safe from any goroutine.
func (c *Conn) MarkHandoff() { c.handoff.Store(true) }

// ShouldHandoff reports a MarkHandoff that no Put has served yet.
func (c *Conn) ShouldHandoff() bool { return c.handoff.Load() }
