package redis

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"slices"
	"strings"
	"time"

	"github.com/fdengine/fullduplex/carry"
	"github.com/fdengine/fullduplex/fdengine"
	"github.com/fdengine/fullduplex/pool"
	"github.com/fdengine/fullduplex/redis/internal/command"
	"github.com/fdengine/fullduplex/redis/internal/failure"
)

var (
	// ErrSessionLost says that the connection of a Conn is gone, and what was set on it.
	ErrSessionLost = errors.New("redis: the connection was lost")

	errTxDone   = errors.New("redis: the transaction under Watch has finished; call Watch again")
	errNoReturn = errors.New("redis: a callback panicked or called runtime.Goexit")
)

// Conn is a connection that its holder alone uses: for commands that block or change its state,
// several in a row. It writes one request and reads its replies; it sends nothing twice and never
// moves to another connection: after a failover its commands fail with ErrMasterChanged.
// It belongs to one goroutine at a time.
type Conn struct {
	commands

	router  *router // of a cluster, until there was a first command: nothing else is set then
	cluster *router // set if a cluster client lent it, not one of its Masters
	client  *Client
	conn    *pool.Conn
	stream  *respConn
	places  chan struct{} // where it is counted; nil: it is not lent, but being made
	release func() bool   // ends the loan; false: the end of the client has done so

	unmonitor func()
	tracer    Tracer // nil: none

	lost    error // why nothing more can be sent; nil: it can
	refused error // why the server does not serve here, such as one that is no primary any more
	dirty   bool  // it has a state that the next holder must not find
	watches bool  // the server may watch keys for it
	single  bool  // it is for one transaction: that of a Watch
	over    bool  // which was given
	wrote   bool  // its holder has sent a write, which WAIT can confirm
	closed  bool

	asking    bool    // the slot of its command is being moved here, which the command must say that it knows
	retryable bool    // the last reply proves that the command did not run and can be retried
	importing *Client // the master that the last reply has named for one time; nil: none
}

// Do sends cmd and waits for its reply, as Client.Do and, for one that blocks, as Client.Blocking.
// WATCH, SELECT and the like are allowed. When ctx ends before the reply to another one, the
// connection is cut. On a lost one errors match ErrSessionLost, and for a Tx ErrTxAborted too.
// WAIT and WAITAOF need an earlier write on this Conn: see [ErrWaitWithoutWrite].
func (c *Conn) Do(ctx context.Context, cmd fdengine.Command) error {
	if c.tracer != nil {
		return c.traced(ctx, describe(cmd), func(ctx context.Context) error { return c.Do(ctx, cmd) })
	}
	if c.router != nil && !c.closed {
		if err := c.bind(ctx, cmd); err != nil {
			return err
		}
	}
	if c.over {
		return failure.NotSent(nil, errTxDone)
	}
	if err := c.admit(ctx, cmd); err != nil {
		return err
	}
	switch v := cmd.(type) {
	case *Cmd:
		if err := v.checkOwn(true); err != nil {
			return failure.NotSent(nil, err)
		}
		if !c.wrote && v.isWait() {
			return c.waitWithoutWrite(ctx, v)
		}
		switch v.entry.Conflict {
		case command.Watches:
			c.watches = true
		case command.SetsUp, command.ChangesState:
			c.dirty = true
		}
		return c.completed(v, c.run(ctx, ownCmd{v}, v.entry.HoldTime(&v.args)))
	case *Tx:
		c.over = c.single
		err := c.run(ctx, v, 0)
		var t *TxError
		if err == nil || errors.As(err, &t) && !t.Aborted {
			c.wrote = c.wrote || slices.ContainsFunc(v.cmds, c.canConfirm)
		}
		if err == nil || errors.Is(err, ErrTxAborted) {
			c.watches = false // EXEC was answered
		} else if errors.Is(err, ErrSessionLost) || errors.As(err, &t) && t.Aborted && c.client.elsewhere(err) {
			return fmt.Errorf("%w: %w", ErrTxAborted, err)
		}
		return err
	case *wrappedScript, *guardedCmd:
		c.wrote = true
		return c.run(ctx, v, 0)
	}
	c.dirty, c.wrote = true, true // nobody knows what it leaves behind
	return c.run(ctx, cmd, 0)
}

// completed records the outcome of cmd and returns the error for its caller.
func (c *Conn) completed(cmd *Cmd, err error) error {
	c.wrote = c.wrote || fdengine.FateOf(err) == carry.Answered && c.canConfirm(cmd)
	if c.watches && cmd.entry.Conflict != command.Watches && !cmd.Spec().Opaque && c.client.elsewhere(err) {
		return fmt.Errorf("%w: %w", ErrTxAborted, err) // another server has the keys by now, which watches nothing
	}
	return err
}

// admit looks up unknown commands, and refuses those that this master alone cannot serve correctly.
func (c *Conn) admit(ctx context.Context, cmd fdengine.Command) error {
	if c.closed || c.places == nil || c.stale() {
		return nil
	}
	if err := c.client.resolve(ctx, cmd, true); err != nil {
		return err
	}
	err := c.cluster.checkPinned(ctx, c.client, cmd)
	if c.watches && c.client.elsewhere(err) {
		return fmt.Errorf("%w: %w", ErrTxAborted, err)
	}
	return err
}

// bind borrows the connection from the master that serves cmd.
func (c *Conn) bind(ctx context.Context, cmd fdengine.Command) error {
	since := time.Now()
	if err := c.router.learned(ctx); err != nil {
		return err
	}
	if err := c.router.any().resolve(ctx, cmd, true); err != nil {
		return err
	}
	return c.router.on(cmd, func(master *Client) error {
		lent, err := master.leases.take(ctx, master.leases.lent, "Lent", &since)
		if err == nil {
			lent.single, lent.cluster = c.single, c.router
			*c = *lent
			c.doer = c
		}
		return err
	})
}

// connected runs Options.OnConnect, also while the client is shutting down: what it has accepted may need
// the connection.
func (c *Client) connected(ctx context.Context, conn *pool.Conn) error {
	l := &Conn{client: c, conn: conn, stream: c.options.stream(conn)}
	l.doer, l.stream.pushed = l, c.pushed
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
	leaves := slices.Contains([]command.Conflict{command.Watches, command.SetsUp, command.ChangesState}, c.entry.Conflict)
	if errors.Is(err, ErrNotShared) && (c.entry.Conflict == command.Blocks || state && leaves) {
		return nil
	}
	return err
}

// ownCmd is a Cmd on a connection that its caller alone uses; what it may be was checked before.
type ownCmd struct{ *Cmd }

func (o ownCmd) AppendRequest(dst []byte) ([]byte, error) {
	o.forget()
	return o.args.AppendTo(dst), nil
}

// onConnect runs Options.OnConnect. Its error reaches logs and Stats, so the text of an error reply
// ends where the server starts quoting; errors.As still finds the whole reply.
func (c *Client) onConnect(ctx context.Context, conn *pool.Conn) error {
	err := c.connected(ctx, conn)
	if e, ok := errors.AsType[*ServerError](err); ok {
		if i := strings.IndexAny(e.Message, "'`\""); i >= 0 {
			return failure.Reword(err, strings.ReplaceAll(err.Error(), e.Message, e.Message[:i]+"..."))
		}
	}
	return err
}
