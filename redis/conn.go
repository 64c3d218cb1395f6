package redis

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"slices"
	"time"

	"github.com/fdengine/fullduplex/carry"
	"github.com/fdengine/fullduplex/fdengine"
	"github.com/fdengine/fullduplex/panics"
	"github.com/fdengine/fullduplex/pool"
	"github.com/fdengine/fullduplex/proto/resp"
)

var (
	// ErrSessionLost says that the connection of a Conn is gone, and what was set on it.
	ErrSessionLost = errors.New("redis: the connection was lost")

	errTxDone   = errors.New("redis: the transaction under Watch is over")
	errNoReturn = errors.New("redis: a command did not return")
)

// Conn is a connection that its holder alone uses: for commands that block or change its state,
// several in a row. It writes one request and reads its replies; it sends nothing twice and never
// moves to another connection: after a failover its commands fail with ErrMasterChanged.
// It belongs to one goroutine at a time.
type Conn struct {
	router  *router // of a cluster, until there was a first command: nothing else is set then
	client  *Client
	conn    *pool.Conn
	stream  *respConn
	places  chan struct{} // where it is counted; nil: it is not lent, but being made
	release func() bool   // ends the loan; false: the end of the client has done so

	unmonitor func()

	lost    error // why nothing more can be sent; nil: it can
	refused error // why the server does not serve here, such as one that is no primary any more
	dirty   bool  // it has a state that the next holder must not find
	watches bool  // the server may watch keys for it
	single  bool  // it is for one transaction: that of a Watch
	over    bool  // which was given
	closed  bool

	asking    bool    // the slot of its command is being moved here, which the command must say that it knows
	importing *Client // the master that the last reply has named for one time; nil: none
}

// Do sends cmd and waits for its reply, as Client.Do and, for one that blocks, as Client.Blocking.
// WATCH, SELECT and the like are allowed. When ctx ends before the reply to another one, the
// connection is cut. On a lost one errors match ErrSessionLost, and for a Tx ErrTxAborted too.
func (c *Conn) Do(ctx context.Context, cmd fdengine.Command) error {
	if c.router != nil && !c.closed {
		if err := c.bind(ctx, cmd); err != nil {
			return err
		}
	}
	if c.over {
		return notSent(nil, errTxDone)
	}
	switch v := cmd.(type) {
	case *Cmd:
		if err := v.checkOwn(true); err != nil {
			return notSent(nil, err)
		}
		switch v.entry.why {
		case watches:
			c.watches = true
		case setsUp, changesState:
			c.dirty = true
		}
		err := c.run(ctx, ownCmd{v}, v.entry.holds(&v.args))
		if c.watches && v.entry.why != watches && !v.Spec().Opaque && c.client.elsewhere(err) {
			return fmt.Errorf("%w: %w", ErrTxAborted, err) // another server has the keys by now, which watches nothing
		}
		return err
	case *Tx:
		c.over = c.single
		err := c.run(ctx, v, 0)
		var t *TxError
		if err == nil || errors.Is(err, ErrTxAborted) {
			c.watches = false // EXEC was answered
		} else if errors.Is(err, ErrSessionLost) || errors.As(err, &t) && t.Aborted && c.client.elsewhere(err) {
			return fmt.Errorf("%w: %w", ErrTxAborted, err)
		}
		return err
	}
	c.dirty = true // nobody knows what it leaves behind
	return c.run(ctx, cmd, 0)
}

// bind borrows the connection from the master that serves cmd.
func (c *Conn) bind(ctx context.Context, cmd fdengine.Command) error {
	if err := c.router.learned(ctx); err != nil {
		return err
	}
	return c.router.on(cmd, func(master *Client) error {
		lent, err := master.Lend(ctx)
		if err == nil {
			lent.single = c.single
			*c = *lent
		}
		return err
	})
}

// connected runs Options.OnConnect, also while the client is shutting down: what it has accepted may need
// the connection.
func (c *Client) connected(ctx context.Context, conn *pool.Conn) error {
	l := &Conn{client: c, conn: conn, stream: c.options.stream(conn)}
	l.stream.pushed = c.pushed
	defer func() { l.closed = true }()
	if r := c.pool.router; r != nil {
		ctx = context.WithValue(ctx, hookOf{r}, true)
	}
	if err := cmp.Or(c.options.OnConnect(ctx, l), l.lost); err != nil {
		return err
	}
	unread, err := l.stream.pushes()
	conn.Unread = unread
	return err
}

// Close gives the connection back. No command may be running. Repeated calls do nothing.
func (c *Conn) Close() {
	if c.closed || c.places == nil {
		c.closed = true
		return
	}
	c.closed = true
	c.unmonitor()
	if c.release() {
		if c.lost == nil && !c.dirty && !c.watches && len(c.stream.buf) == 0 {
			c.client.leases.pool.Put(c.conn)
		} else {
			c.client.leases.pool.Remove(c.conn, cmp.Or(c.lost, c.refused))
		}
		c.client.leases.users.Done()
	}
	<-c.places
}

// NetConn is the connection itself, for who speaks the protocol on it in place of Do, with all that
// was received and not read. Close closes it then, unless Reuse was called. When its server stops
// being the master the client closes it, so that Read and Write fail.
func (c *Conn) NetConn() (conn net.Conn, received []byte) {
	received, c.stream.buf, c.dirty = c.stream.buf, nil, true
	return c.conn, received
}

// Reuse says that the connection is as it was lent: each command was answered, and none has left a
// state behind.
func (c *Conn) Reuse() { c.dirty = false }

// checkOwn is check for a connection that its caller alone uses. state: c may leave some behind.
func (c *Cmd) checkOwn(state bool) error {
	err := c.check()
	leaves := slices.Contains([]conflict{watches, setsUp, changesState}, c.entry.why)
	if errors.Is(err, ErrNotShared) && (c.entry.why == blocks || state && leaves) {
		return nil
	}
	return err
}

// ownCmd is a Cmd on a connection that its caller alone uses; what it may be was checked before.
type ownCmd struct{ *Cmd }

func (o ownCmd) AppendRequest(dst []byte) ([]byte, error) {
	o.forget()
	return o.args.appendTo(dst), nil
}

// run sends cmd and decodes its reply, which the server may hold for that long; negative: for ever.
func (c *Conn) run(ctx context.Context, cmd fdengine.Command, hold time.Duration) (err error) {
	if c.closed {
		return notSent(fdengine.ErrClosed, nil)
	}
	l := c.client.leases
	if c.stale() || c.places != nil && !l.enter(func() { l.mu.running++ }) {
		if c.stale() {
			c.dirty = true
			return notSent(nil, fmt.Errorf("%w: %w", ErrSessionLost, ErrMasterChanged))
		}
		return notSent(fdengine.ErrClosed, nil)
	}
	if c.places != nil {
		defer func() { l.finish(err) }()
	}
	var spec fdengine.Spec
	var req []byte
	err = panics.Catch("AppendRequest", func() (err error) {
		if s, ok := cmd.(fdengine.Speccer); ok {
			spec = s.Spec()
		}
		req, err = cmd.AppendRequest(nil)
		return err
	})
	if err != nil {
		return notSent(nil, err)
	}
	ctx, cancel := within(ctx, spec.Timeout)
	defer cancel()
	if ctx.Err() != nil {
		return ended(ctx, carry.NotSent)
	}
	if spec.Atomic && c.conn.NotAtomic != nil {
		return notSent(nil, c.conn.NotAtomic)
	}
	if c.lost == nil {
		c.lost = c.settle()
	}
	if c.lost != nil {
		return notSent(nil, fmt.Errorf("%w: %w", ErrSessionLost, c.lost))
	}

	c.lost = errNoReturn // for a decoder that ends the goroutine
	answered := c.interrupt(ctx, hold)
	var reply []byte
	var fate carry.Fate
	err = panics.Catch("connection", func() (err error) { // it may be a caller's own type
		reply, fate, err = c.exchange(req, max(spec.Frames, 1), hold)
		return err
	})
	cut := answered()
	if err != nil {
		c.lost = cmp.Or(cut, err)
		_ = c.conn.Abort() // the server must not go on with it
		return c.failed(ctx, fate, err, cut)
	}
	err = c.decode(cmd, reply)
	if c.lost = cut; errors.As(err, new(*panics.Error)) {
		c.lost = err
	}
	if r := resp.NewReader(reply); hold != 0 && ctx.Err() != nil && r.Null() {
		return ended(ctx, carry.Answered) // it had nothing
	}
	return err
}

// stale reports whether the connection leads to a former master.
func (c *Conn) stale() bool { return c.places != nil && c.client.leases.monitor.stale(c.conn) }

// settle reads what came since the last reply, which may only be pushes.
func (c *Conn) settle() error {
	for len(c.stream.buf) > 0 || !c.conn.Quiet() {
		if err := c.allow(0); err != nil {
			return err
		}
		switch frame, kind, err := c.stream.frame(); {
		case err != nil:
			return err
		case kind != resp.Push:
			return errSurplus
		default:
			c.client.pushed(frame)
		}
	}
	return nil
}

// allow gives the server ReadTimeout more than hold for the next frame.
func (c *Conn) allow(hold time.Duration) error {
	timeout := c.client.options.readTimeout()
	if timeout += hold; hold < 0 || timeout < hold {
		timeout = -1
	}
	return c.conn.SetReadDeadline(deadline(time.Now(), timeout))
}

// exchange writes a request and reads its reply; fate is that of the error.
func (c *Conn) exchange(req []byte, frames int, hold time.Duration) (reply []byte, fate carry.Fate, err error) {
	skip := 0
	if c.asking {
		req, skip = append([]byte(askingRequest), req...), 1
	}
	n, err := c.stream.write(req, c.client.options.writeTimeout())
	if err != nil && (n == 0 || n < len(req) && c.conn.ExactWrite()) {
		return nil, carry.NotSent, err
	}
	for ; err == nil && frames > 0; frames-- {
		var frame []byte
		if err = c.allow(hold); err == nil {
			frame, err = c.stream.reply()
		}
		if skip > 0 {
			skip, frames = 0, frames+1
		} else if reply == nil {
			reply = frame
		} else {
			reply = append(reply, frame...)
		}
	}
	return reply, carry.MaybeExecuted, err
}

// interrupt makes the end of ctx end the command that is about to be sent: by an answer where the
// server can be asked for one, else by a cut. answered undoes that, and says why there was a cut.
func (c *Conn) interrupt(ctx context.Context, hold time.Duration) (answered func() error) {
	var cut error
	reply, gone := make(chan struct{}), make(chan struct{})
	stop := context.AfterFunc(ctx, func() {
		defer close(gone)
		if hold == 0 || c.places == nil || !c.client.unblock(c.conn, reply) {
			cut = ctx.Err()
			_ = c.conn.Abort()
		}
	})
	return func() error {
		close(reply)
		if !stop() {
			<-gone // an unblocking on its way must not meet the next command
		}
		return cut
	}
}

// failed makes the error of a command that got no whole reply.
func (c *Conn) failed(ctx context.Context, fate carry.Fate, err, cut error) error {
	e := &fdengine.CallError{Fate: fate, Cause: err}
	switch {
	case cut != nil:
		e = ended(ctx, fate)
	case c.stale() && !errors.Is(err, fdengine.ErrTooLarge):
		e.Cause = fmt.Errorf("%w: %w", ErrMasterChanged, err)
	case c.client.leases.alive.Err() != nil:
		e.Class = fdengine.ErrClosed
	case errors.Is(err, fdengine.ErrTooLarge):
		e.Fate, e.Class = carry.Answered, fdengine.ErrTooLarge
	}
	if fate == carry.NotSent {
		e.Cause = fmt.Errorf("%w: %w", ErrSessionLost, e.Cause)
	} else {
		e.Sends = 1
	}
	return e
}

// decode gives cmd its reply.
func (c *Conn) decode(cmd fdengine.Command, reply []byte) error {
	err := panics.Catch("DecodeReply", func() error {
		host, _, _ := net.SplitHostPort(c.conn.Addr())
		v := judge(errorOf(reply), host)
		if j, ok := cmd.(fdengine.Verdicter); ok {
			v = j.Verdict(reply, false)
		}
		s, ok := cmd.(fdengine.Speccer)
		own := ok && v.Ran == fdengine.RanNo && s.Spec().Opaque // perhaps a script's own word
		if v.Conn != fdengine.Keep && !own {
			c.dirty, c.refused = true, v.Err // such as by a server that is no primary any more
		}
		if v.Conn != fdengine.Keep {
			c.dirty = c.dirty || codeOf(v.Err) == "READONLY"
			c.client.refreshTopology() // also resolves a script's ambiguous refusal
		}
		c.importing = c.client.redirected(v)
		return cmd.DecodeReply(fdengine.Reply{Frame: reply, Sends: 1})
	})
	if fdengine.FateOf(err) != carry.Answered {
		return &fdengine.CallError{Fate: carry.Answered, Sends: 1, Cause: err}
	}
	return err
}
