package pool

import (
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"net"
	"slices"
	"sync/atomic"
	"time"

	"github.com/fdengine/fullduplex/panics"
)

// Dial is what a Handshake works on.
type Dial struct {
	// Conn is the new connection. It is closed when the dial timeout is over, so the Handshake
	// needs no deadline; one that it sets is cleared afterwards. The Handshake stores Session and
	// Unread in it.
	Conn     *Conn
	Username string // from Options.Credentials, as the password is
	Password string `json:"-"`
	// Fence lists the Session of each connection to the same address that was removed with an
	// error, including a reset: the server may still execute requests from it. The Handshake must
	// stop these sessions, or fail, before it returns nil.
	Fence []any

	peerClosed []bool // for each of Fence
}

// PeerClosed reports whether the connection of Fence[i] was closed or reset by the peer. The server
// may then have restarted, and given that session's id to another client.
func (d *Dial) PeerClosed(i int) bool { return i < len(d.peerClosed) && d.peerClosed[i] }

// Format shows the user and nothing of the password, for every verb.
func (d Dial) Format(f fmt.State, _ rune) {
	_, _ = fmt.Fprintf(f, "pool.Dial{user %s password *** fences %d}", d.Username, len(d.Fence))
}

// attempt is one dial. It belongs to the goroutine that makes it, until that hands conn over.
type attempt struct {
	ctx    context.Context // ends with the ctx of the Lease, at the dial timeout, at Close, or by cancel
	cancel context.CancelCauseFunc
	at     atomic.Pointer[progress] // also read by the Lease when it stops waiting
	conn   *Conn                    // nil until connected
	err    error
}

// progress is how far an attempt has come.
type progress struct {
	addr  string
	phase Phase
}

// dial makes a connection into the place its caller holds. On error the place is free, or will be
// when the attempt's goroutine ends.
func (p *Pool) dial(ctx context.Context) (*Conn, error) {
	p.mu.Lock()
	if p.closedLocked() {
		p.mu.Unlock()
		p.free()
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
	a.at.Store(&progress{p.opts.Addr, PhaseConnect})
	ended := make(chan error) // no buffer: either the Lease takes the connection, or it is closed
	go func() {
		defer p.dials.Done()
		p.establish(a)
		if a.err != nil {
			p.giveUp(a)
		}
		select {
		case ended <- a.err:
		case <-a.ctx.Done():
			if a.err == nil {
				p.giveUp(a)
			}
		}
	}()
	select {
	case err := <-ended:
		if err == nil {
			p.found(a.conn.addr)
			return a.conn, nil
		}
		return nil, p.dialError(ctx, a, deadline, err)
	case <-a.ctx.Done():
		return nil, p.dialError(ctx, a, deadline, context.Cause(a.ctx))
	}
}

// found notes that a dial has led to addr.
func (p *Pool) found(addr string) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.mu.lost != "" || p.mu.served == "" { // another pool may have told that it was away
		p.opts.Logger.connected(&p.opts, cmp.Or(p.mu.lost, addr), addr)
	}
	p.mu.lost, p.mu.served = "", addr
}

// giveUp closes what the attempt made, then frees its place.
func (p *Pool) giveUp(a *attempt) {
	if a.conn != nil {
		_ = a.conn.Abort()
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	delete(p.mu.lent, a.conn)
	p.freeLocked()
}

// dialError makes of err, with which an attempt ended, what Lease returns. An attempt that its
// caller or Close ended says nothing about the server. A socket may see a deadline before its
// context does, so the clock decides.
func (p *Pool) dialError(ctx context.Context, a *attempt, deadline time.Time, err error) error {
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
	at := a.at.Load()
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.closedLocked() {
		return ErrClosed
	}
	p.mu.failed = true
	p.mu.counts.DialFailures[at.phase]++
	e := &DialError{Addr: at.addr, Phase: at.phase, Err: err}
	if p.mu.lost == "" {
		p.mu.lost = cmp.Or(p.mu.served, at.addr, "unknown")
	}
	p.opts.Logger.failed(&p.opts, p.mu.lost, e)
	return e
}

// establish makes a.conn a usable connection, or sets a.err. It is the only way to one, for the
// first connection as for every later one. The dial timeout holds by closing the connection, since
// not every connection has deadlines.
func (p *Pool) establish(a *attempt) {
	addr := p.opts.Addr
	if p.opts.Find != nil {
		var stop func() bool
		addr, stop = p.find(a)
		defer stop()
	}
	a.run(PhaseConnect, func() error { return p.connect(a, addr) })
	if a.err != nil {
		return
	}
	stop := context.AfterFunc(a.ctx, func() { _ = a.conn.Abort() })
	defer stop()
	if config := p.opts.TLS; config != nil {
		if p.opts.TLSFor != nil {
			a.run(PhaseTLS, func() error { config = cmp.Or(p.opts.TLSFor(addr), config); return nil })
		}
		t := tls.Client(a.conn.Conn, tlsFor(config, addr))
		a.conn.Conn = t
		a.run(PhaseTLS, func() error { return t.HandshakeContext(a.ctx) })
	}
	d := &Dial{Conn: a.conn}
	if p.opts.Credentials != nil {
		a.run(PhaseCredentials, func() (err error) {
			d.Username, d.Password, err = p.opts.Credentials(a.ctx)
			return err
		})
	}
	if p.opts.Handshake != nil {
		a.run(PhaseHandshake, func() error { return p.handshake(p.dialing(a.ctx), d) })
	}
	if p.opts.OnConnect != nil {
		a.run(PhaseOnConnect, func() error { return p.opts.OnConnect(p.dialing(a.ctx), a.conn) })
	}
	if a.err == nil {
		_ = a.conn.SetDeadline(time.Time{}) // one that cannot be cleared could not be set either
		a.err = p.admit(a.conn)
	}
	if !stop() && a.err == nil {
		a.err = context.Cause(a.ctx)
	}
}

// dialing marks the ctx of the hooks.
func (p *Pool) dialing(ctx context.Context) context.Context {
	return context.WithValue(ctx, dialingKey{p}, true)
}

type dialingKey struct{ *Pool } // one may make a connection for the hook of another

// Dialing says whether ctx comes from a hook that makes a connection for p: who waits there for one
// waits for himself.
func (p *Pool) Dialing(ctx context.Context) bool { return ctx.Value(dialingKey{p}) != nil }

// run runs f, which calls user code, unless the attempt has failed. f has a goroutine of its own to
// panic on, or to end with runtime.Goexit.
func (a *attempt) run(phase Phase, f func() error) {
	if a.err != nil {
		return
	}
	a.at.Store(&progress{a.at.Load().addr, phase})
	a.err = panics.Isolate(string(phase), f)
	if a.err == nil {
		a.err = context.Cause(a.ctx) // f may not have looked
	}
}

// tlsFor is c with the name of the server at addr, unless it has one.
func tlsFor(c *tls.Config, addr string) *tls.Config {
	if c.ServerName == "" {
		c = c.Clone()
		c.ServerName = hostOf(addr)
	}
	return c
}

// connect opens the raw connection.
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
		// Else the kernel takes a megabyte at a time over a slow link, and between two writes, of
		// which TLS shows nothing else, the connection looks dead.
		if err := setTCP(tcp, tcpNotSentLowat, 32<<10); err != nil {
			return err
		}
	}
	if p.opts.UserTimeout == 0 {
		return nil
	}
	return setTCP(tcp, tcpUserTimeout, int(p.opts.UserTimeout.Milliseconds()))
}

// handshake runs the hook with the fences that are pending at its address. They stay so until a
// handshake that was given them has succeeded; only then are idle connections lent again, so that no
// replay overtakes the fence. Those at another address end with it: nothing can be fenced there from
// here, and what was sent there is not where it goes again.
func (p *Pool) handshake(ctx context.Context, d *Dial) error {
	p.mu.Lock()
	given := slices.Clone(p.mu.fences)
	p.mu.Unlock()
	for _, c := range given {
		if c.addr == d.Conn.addr {
			d.Fence, d.peerClosed = append(d.Fence, c.Session), append(d.peerClosed, c.peerClosed)
		}
	}
	if err := p.opts.Handshake(ctx, d); err != nil {
		return err
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	fenced := func(c *Conn) bool { return slices.Contains(given, c) }
	p.mu.fences = slices.DeleteFunc(p.mu.fences, fenced)
	p.serveLocked()
	return nil
}
