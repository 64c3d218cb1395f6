package pool

import (
	"context"
	"net"
	"runtime"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/fdengine/fullduplex/panics"
)

// A Leaser leases each of its connections to one holder at a time. The holder must end the lease
// with exactly one call of Put or Remove. [Pool] is the standard implementation; the package
// example builds another that overflows from one pool to a second.
type Leaser interface {
	// Lease returns a connection that has completed its handshake. If no idle connection is usable,
	// it dials once and does not retry; the caller should pause between attempts (see [Backoff]).
	// It may block until the connection limit allows another lease and then for the duration of a
	// dial, but returns as soon as ctx is done.
	//
	// The error is a [*DialError], [ErrClosed], [ErrFull] or ctx.Err(). If [IsPermanent] reports
	// true for it, as for a wrong password or a bad certificate, retrying will not help.
	Lease(ctx context.Context) (*Conn, error)
	// Put ends the lease and gives c back for reuse. Every request on c must have been written
	// completely, and every reply read completely.
	Put(c *Conn)
	// Remove ends the lease and closes c. why is the error that made c unusable, or nil.
	//
	// After an error the server may still execute requests that were sent on c. The next handshake
	// is therefore asked to kill c's session on the server (see [Dial.Fence]). The errors nil and
	// io.EOF count as an orderly end, which needs no kill unless [Conn.MarkBroken] was called.
	Remove(c *Conn, why error)
}

// Conn is one lease of a connection. Each Lease returns a new Conn, which its holder must not use
// after Put or Remove. The embedded net.Conn is the stream to read and write; with TLS it is the
// *tls.Conn.
type Conn struct {
	net.Conn

	// Session identifies this connection on the server, for example by its Redis client ID. The
	// handshake sets it, and it is kept across leases. If the connection fails, the pool passes
	// this value to the next handshake, as an element of [Dial.Fence]. That handshake kills the old
	// connection on the server, so that its requests cannot run late. If Session is nil, nothing is
	// killed.
	Session any
	// ServerID identifies the server process, for example by its Redis run_id, or is empty if that
	// is unknown. The handshake may set it, and it is kept across leases.
	ServerID string
	// ServerVersion names the server's product and version, or is empty if they are unknown. The
	// handshake may set it, and it is kept across leases.
	ServerVersion string
	// Unread holds bytes that were read from the connection but not yet parsed, such as an
	// unsolicited message that followed the last handshake reply. The holder of the lease must
	// consume them before it reads from the connection, and then set Unread to nil. Put closes a
	// connection that has unread bytes.
	Unread []byte
	// NotAtomic is nil if the connection supports transactions, and otherwise the reason why not.
	// The handshake sets it, for example if the user may not run MULTI, so that the server would
	// run the requests one by one. Transactions then fail with this error, without being sent.
	NotAtomic error

	raw     net.Conn        // the transport connection, below any TLS layer
	socket  syscall.RawConn // raw's syscall handle, if it is a TCP or Unix socket; saves an allocation per peek
	addr    string          // the address that was dialed
	created time.Time
	expires time.Time // see Expires; zero means never
	// handoff is set by MarkHandoff, when the pool wants the connection back, as after a failover.
	// It is a pointer because all leases of one connection share it.
	handoff *atomic.Bool
	renewal *renewal
	owner   *Pool // the Pool that leased the connection, or nil

	// afterReplacement is set if the holder has waited for the dial that replaces a lost connection.
	// That wait may be why its time runs out, so the loss of this lease must not delay the next caller.
	afterReplacement bool

	broken bool // MarkBroken was called
	// peerClosed is set if the other end, possibly a proxy, closed or reset the connection while
	// the server may still hold requests from it. The pool then asks the handshake of its next new
	// connection to make the server discard them.
	peerClosed bool

	// expiry closes an idle connection at its IdleTimeout or MaxAge. It is guarded by owner.mu and
	// runs only while the connection is idle.
	expiry *time.Timer
}

// NewConn returns a Conn that reads and writes stream and was dialed at time created. raw is the
// connection below TLS, or stream itself if there is no TLS. NewConn is for tests and for
// implementations of [Leaser] other than [Pool].
func NewConn(stream, raw net.Conn, created time.Time) *Conn {
	c := &Conn{Conn: stream, raw: raw, created: created, handoff: new(atomic.Bool), renewal: newRenewal()}
	switch raw.(type) {
	case *net.TCPConn, *net.UnixConn:
		c.socket, _ = raw.(syscall.Conn).SyscallConn()
	}
	return c
}

// newLease returns a new Conn for the same connection. Because each lease has a distinct Conn, the
// pool can ignore a repeated Put or Remove by an earlier holder even after the connection has been
// leased again.
func (c *Conn) newLease() *Conn {
	return &Conn{
		Conn: c.Conn, Session: c.Session, ServerID: c.ServerID, ServerVersion: c.ServerVersion,
		NotAtomic: c.NotAtomic, Unread: c.Unread,
		raw: c.raw, socket: c.socket, addr: c.addr, created: c.created, expires: c.expires,
		handoff: c.handoff, renewal: c.renewal, owner: c.owner,
	}
}

// Owner returns the Pool that leased c, or nil if c was created by [NewConn]. A Leaser that
// combines several pools uses it to forward Put and Remove.
func (c *Conn) Owner() Leaser {
	if c.owner == nil {
		return nil
	}
	return c.owner
}

// Addr returns the address that was dialed, or "" if c was created by [NewConn].
func (c *Conn) Addr() string { return c.addr }

// Created returns the time at which the connection was opened.
func (c *Conn) Created() time.Time { return c.created }

// Expires returns the time from which the connection must not be leased again, or the zero time if
// there is none. It is set by Options.MaxAge, [Conn.ExpireBy] and [Pool.Renew]. A long-term holder
// should return the connection then.
func (c *Conn) Expires() time.Time {
	if c.renewal == nil {
		return c.expires
	}
	at := c.renewal.at.Load()
	if at == nil {
		return c.expires
	}
	if c.expires.IsZero() || at.Before(c.expires) {
		return *at
	}
	return c.expires
}

// ExpireBy makes the connection expire at t, unless it expires earlier already. That also applies to
// later leases. Only the holder of the lease may call it.
func (c *Conn) ExpireBy(t time.Time) {
	if c.expires.IsZero() || t.Before(c.expires) {
		c.expires = t
	}
}

// ExactWrite reports whether the byte count of a failed Write can be trusted to be exactly what the
// kernel accepted.
//
// It is true for *net.TCPConn and *net.UnixConn, except on Windows. It is false for TLS, which
// counts whole records, not the bytes that the kernel took. Other connection types can opt in with
// an ExactWrite() bool method of their own.
func (c *Conn) ExactWrite() bool {
	switch v := c.Conn.(type) {
	case *net.TCPConn, *net.UnixConn:
		return runtime.GOOS != "windows"
	case interface{ ExactWrite() bool }:
		exact := false // stays false if the method panics
		_ = panics.Isolate("conn.ExactWrite", func() error { exact = v.ExactWrite(); return nil })
		return exact
	}
	return false
}

// Abort closes the underlying socket immediately, which unblocks pending reads and writes. It sends
// no TLS alert, because that could block. It may be called repeatedly and from any goroutine. A
// panic or runtime.Goexit in the socket's Close method is returned as an error.
func (c *Conn) Abort() error { return isolateCallback("conn.Close", c.raw.Close) }

// SetDeadline sets the read and write deadlines of the underlying connection and returns its error;
// some connections, such as SSH tunnels, do not support deadlines. If the underlying method panics,
// SetDeadline returns the panic as an error and closes the connection, so that no read or write
// blocks without its deadline.
func (c *Conn) SetDeadline(t time.Time) error { return c.setDeadline(c.Conn.SetDeadline, t) }

// SetReadDeadline is like [Conn.SetDeadline], but sets only the read deadline.
func (c *Conn) SetReadDeadline(t time.Time) error { return c.setDeadline(c.Conn.SetReadDeadline, t) }

// SetWriteDeadline is like [Conn.SetDeadline], but sets only the write deadline.
func (c *Conn) SetWriteDeadline(t time.Time) error { return c.setDeadline(c.Conn.SetWriteDeadline, t) }

func (c *Conn) setDeadline(set func(time.Time) error, t time.Time) error {
	err := catchCallback("conn.SetDeadline", func() error { return set(t) })
	if _, panicked := err.(*panics.Error); panicked {
		_ = c.Abort() // the panic is the more useful error
	}
	return err
}

// MarkBroken records that c must not be used for further requests, and that the server may still
// execute requests already sent. Only the holder of the lease may call it.
//
// Put and Remove then close c. To stop those requests, the handshake of the pool's next connection
// is asked to kill c on the server as well (see [Dial.Fence]). That applies even after io.EOF,
// because a proxy may close the client's side and still deliver requests.
func (c *Conn) MarkBroken() { c.broken = true }

// Broken reports whether the holder has called MarkBroken.
func (c *Conn) Broken() bool { return c.broken }

// MarkHandoff asks the holder of the lease to finish its outstanding requests and Put the
// connection soon, for example after a failover. Put then closes the connection, unless
// [Options.OnPut] is set and approves its reuse. MarkHandoff may be called from any goroutine.
func (c *Conn) MarkHandoff() { c.handoff.Store(true) }

// ShouldHandoff reports whether the holder of the lease has been asked to return the connection
// soon (see [Conn.MarkHandoff]). It stays true until Put closes the connection, or [Options.OnPut]
// approves its reuse.
func (c *Conn) ShouldHandoff() bool { return c.handoff.Load() }
