package pool

import (
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"net"
	"sync/atomic"
	"time"

	"github.com/fdengine/fullduplex/internal/dialctx"
)

// Dial is the argument of [Options.Handshake]: a new connection, the credentials to log in with,
// and the old sessions to kill.
type Dial struct {
	// Conn is the new connection. The pool closes it when the dial timeout expires, so the
	// handshake needs no deadline; any deadline that it sets is cleared afterwards. The handshake
	// may set the Session, ServerID, Unread and NotAtomic fields.
	Conn     *Conn
	Username string // login name from Options.Credentials
	Password string `json:"-"` // password from Options.Credentials
	// Fence lists the [Conn.Session] values of earlier connections to this address that failed or
	// were reset. The handshake must kill ("fence") these sessions on the server. Otherwise a
	// request sent on an old connection could still run after its retry on the new one.
	//
	// If the handshake cannot kill them, it must return an error. The next handshake then receives
	// them again. If there are more than four, concurrent dials wait for the handshake that has
	// received them, and share its error.
	Fence []any

	peerClosed []bool // results of the PeerClosed method
}

// PeerClosed reports whether the peer closed or reset the failed connection whose session is
// d.Fence[i].
//
// Whatever the result, the server may have restarted and given that connection's ID to another
// client. Identify the connection by more than its ID, such as its address too, or skip it.
func (d *Dial) PeerClosed(i int) bool { return i < len(d.peerClosed) && d.peerClosed[i] }

// Format implements fmt.Formatter. It masks the password for every verb.
func (d Dial) Format(f fmt.State, _ rune) {
	_, _ = fmt.Fprintf(f, "pool.Dial{user %s password *** fences %d}", d.Username, len(d.Fence))
}

// attempt is the state of one dial. The dialing goroutine owns conn and err until it passes the
// result to Lease.
type attempt struct {
	// ctx is done when the context of Lease is done, the dial timeout expires, the pool is closed,
	// or cancel is called.
	ctx    context.Context
	cancel context.CancelCauseFunc
	// progress holds the dial's address and current phase, for error messages. It is atomic because
	// Lease reads it after a timeout, while the dial may still be running.
	progress atomic.Pointer[progress]
	conn     *Conn // the new connection; nil until DialFunc has returned it
	err      error
}

// progress records the address and the current phase of a dial, for use in a DialError.
type progress struct {
	addr  string
	phase Phase
}

// dial opens a new connection and leases it. The caller must have reserved room for it within
// Options.Size. If the dial fails, that room is released, possibly after dial has returned.
func (p *Pool) dial(ctx context.Context) (*Conn, error) {
	p.mu.Lock()
	if p.closedLocked() {
		p.mu.Unlock()
		p.releaseSlot()
		return nil, ErrClosed
	}
	p.dials.Add(1)
	p.mu.counts.Dials++
	p.mu.Unlock()

	deadline := time.Now().Add(p.opts.DialTimeout)
	dialCtx, cancel := context.WithDeadlineCause(ctx, deadline, ErrDialTimeout)
	defer cancel()
	defer context.AfterFunc(p.ctx, cancel)()
	a := new(attempt)
	a.ctx, a.cancel = context.WithCancelCause(dialCtx)
	a.progress.Store(&progress{p.opts.Addr, PhaseConnect})
	// The channel is unbuffered, so a connection is either received below or closed by abandon.
	result := make(chan error)
	go func() {
		defer p.dials.Done()
		p.establish(a)
		for i := 0; i < dialctx.MaxAgain && a.wantsRedial(); i++ {
			_ = a.conn.Abort()
			a.conn, a.err = nil, nil
			p.establish(a)
		}
		if a.err != nil {
			p.abandon(a)
		}
		select {
		case result <- a.err:
		case <-a.ctx.Done():
			if a.err == nil {
				p.abandon(a)
			}
		}
	}()
	select {
	case err := <-result:
		if err == nil {
			p.recordSuccess(a.conn.addr)
			return a.conn, nil
		}
		return nil, p.dialError(ctx, a, deadline, err)
	case <-a.ctx.Done():
		return nil, p.dialError(ctx, a, deadline, context.Cause(a.ctx))
	}
}

// wantsRedial reports whether the handshake has asked for a new connection, and time is left for one.
func (a *attempt) wantsRedial() bool {
	_, again := a.err.(dialctx.Again)
	return again && a.conn != nil && a.ctx.Err() == nil
}

// recordSuccess records a successful dial to addr. If the previous dial failed or this is the
// pool's first connection, it notifies the Logger, which logs the end of an outage.
func (p *Pool) recordSuccess(addr string) {
	p.mu.Lock()
	defer p.mu.Unlock()
	// Report the pool's first connection too: another pool may have logged the start of an outage.
	if p.mu.outageAddr != "" || p.mu.lastAddr == "" {
		p.opts.Logger.connected(&p.opts, cmp.Or(p.mu.outageAddr, addr), addr)
	}
	p.mu.outageAddr, p.mu.lastAddr = "", addr
}

// abandon cleans up after a dial that failed or whose caller stopped waiting. It closes the
// connection, if there is one, and makes room in the pool for another.
func (p *Pool) abandon(a *attempt) {
	if a.conn != nil {
		_ = a.conn.Abort()
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	delete(p.mu.leased, a.conn)
	p.releaseSlotLocked()
}

// dialError turns the failure of a dial into the error that Lease returns, and counts and logs the
// failure. The deadline argument is the time at which Options.DialTimeout expires.
func (p *Pool) dialError(ctx context.Context, a *attempt, deadline time.Time, err error) error {
	// A dial that the caller or Close interrupted is not the server's fault, so it is not counted.
	// Compare deadlines with the clock, because a socket can time out before its context does.
	now := time.Now()
	if ctx.Err() != nil {
		return ctx.Err()
	}
	if d, ok := ctx.Deadline(); ok && !now.Before(d) {
		return context.DeadlineExceeded
	}
	if !now.Before(deadline) {
		err = ErrDialTimeout
	}
	at := a.progress.Load()
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.closedLocked() {
		return ErrClosed
	}
	p.mu.failed = true
	p.mu.counts.DialFailures[at.phase]++
	e := &DialError{Addr: at.addr, Phase: at.phase, Err: err}
	if p.mu.outageAddr == "" {
		p.mu.outageAddr = cmp.Or(p.mu.lastAddr, at.addr, "unknown")
	}
	p.opts.Logger.dialFailed(&p.opts, p.mu.outageAddr, e)
	return e
}

// establish runs all phases of a dial, from Find to OnConnect. It either leaves a usable connection
// in a.conn or sets a.err. Every connection of the pool is set up here.
func (p *Pool) establish(a *attempt) {
	addr := p.opts.Addr
	if p.opts.Find != nil {
		var stop func() bool
		addr, stop = p.find(a)
		defer stop()
	}
	trace := dialctx.TraceOf(a.ctx)
	a.run(PhaseConnect, func() error { return p.connect(a, addr) })
	if a.err != nil {
		if a.ctx.Err() == nil {
			trace.End(addr)
		}
		return
	}
	// Enforce the dial timeout by closing the connection, since not every one supports deadlines.
	conn := a.conn
	stop := context.AfterFunc(a.ctx, func() { _ = conn.Abort() })
	defer stop()
	if config := p.opts.TLS; config != nil {
		var ofNode *tls.Config
		if p.opts.TLSFor != nil {
			a.run(PhaseTLS, func() error { ofNode = p.opts.TLSFor(addr); return nil })
		}
		t := tls.Client(a.conn.Conn, tlsFor(cmp.Or(ofNode, config), addr))
		a.conn.Conn = t
		trace.Begin(addr)
		a.run(PhaseTLS, func() error { return t.HandshakeContext(a.ctx) })
		if ofNode != nil && ofNode.ServerName == "" {
			a.err = suggestServerName(a.err)
		}
		if a.ctx.Err() == nil {
			trace.End(addr)
		}
	}
	d := &Dial{Conn: a.conn}
	if p.opts.Credentials != nil {
		a.run(PhaseCredentials, func() (err error) {
			d.Username, d.Password, err = p.opts.Credentials(a.ctx)
			return err
		})
	}
	if p.opts.Handshake != nil {
		a.run(PhaseHandshake, func() error { return p.handshake(p.markDialing(a.ctx), d) })
	}
	if p.opts.OnConnect != nil {
		a.run(PhaseOnConnect, func() error { return p.opts.OnConnect(p.markDialing(a.ctx), a.conn) })
	}
	if a.err == nil {
		_ = a.conn.SetDeadline(time.Time{}) // if this fails, no hook can have set a deadline
		a.err = p.registerLease(a.conn)
	}
	if !stop() && a.err == nil {
		a.err = context.Cause(a.ctx)
	}
}

// markDialing returns the context for the Handshake and OnConnect hooks, marked so that
// [Pool.Dialing] recognizes it.
func (p *Pool) markDialing(ctx context.Context) context.Context {
	return context.WithValue(ctx, dialingKey{p}, true)
}

// dialingKey is the key of a value in the context that a pool passes to its Handshake and OnConnect
// hooks. It lets Pool.Dialing detect calls made from inside those hooks. It includes the pool,
// because a hook of one pool may lease from another.
type dialingKey struct{ *Pool }

// Dialing reports whether ctx comes from this pool's Handshake or OnConnect hook. Code that runs
// inside those hooks should not wait for a connection from the same pool. It could end up waiting
// for its own dial, or start dials recursively.
func (p *Pool) Dialing(ctx context.Context) bool { return ctx.Value(dialingKey{p}) != nil }

// run performs one phase of the dial by calling f, and stores the error in a.err. It does nothing
// if an earlier phase failed.
func (a *attempt) run(phase Phase, f func() error) {
	if a.err != nil {
		return
	}
	a.progress.Store(&progress{a.progress.Load().addr, phase})
	// f calls user code, so run it on a goroutine where a panic or Goexit becomes an error.
	a.err = isolateCallback(string(phase), f)
	if a.err == nil {
		a.err = context.Cause(a.ctx) // f may have ignored the context
	}
}

// tlsFor returns c if it has a ServerName, and otherwise a copy with the host of addr as
// ServerName.
func tlsFor(c *tls.Config, addr string) *tls.Config {
	if c.ServerName == "" {
		c = c.Clone()
		c.ServerName = hostOf(addr)
	}
	return c
}

// connect calls DialFunc, stores the connection in a.conn and sets its TCP socket options.
func (p *Pool) connect(a *attempt, addr string) error {
	stream, err := p.opts.DialFunc(a.ctx, p.opts.Network, addr)
	if err != nil {
		return err
	}
	if stream == nil {
		return errors.New("DialFunc returned neither a connection nor an error")
	}
	raw := stream
	t, encrypted := stream.(*tls.Conn)
	if encrypted {
		raw = t.NetConn()
	}
	a.conn = NewConn(stream, raw, time.Now())
	if p.opts.MaxAge != forever {
		a.conn.ExpireBy(a.conn.created.Add(p.opts.MaxAge))
	}
	a.conn.addr = addr
	if tcp, ok := raw.(*net.TCPConn); ok {
		return p.setSocketOptions(tcp, encrypted || p.opts.TLS != nil)
	}
	return nil
}

func (p *Pool) setSocketOptions(tcp *net.TCPConn, encrypted bool) error {
	idle := p.opts.KeepAlive
	err := tcp.SetKeepAliveConfig(net.KeepAliveConfig{
		Enable: idle > 0, Idle: idle, Interval: max(idle/3, time.Second), Count: 3,
	})
	if err != nil {
		return err
	}
	if encrypted {
		// With TLS, a completed write is the only sign of progress. Limit the unsent data, or the
		// kernel accepts a megabyte at a time, and a slow link looks dead between two writes.
		if err := setTCP(tcp, tcpNotSentLowat, 32<<10); err != nil {
			return err
		}
	}
	if p.opts.UserTimeout == 0 {
		return nil
	}
	return setTCP(tcp, tcpUserTimeout, int(p.opts.UserTimeout.Milliseconds()))
}
