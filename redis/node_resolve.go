package redis

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/fdengine/fullduplex/carry"
	"github.com/fdengine/fullduplex/fdengine"
	"github.com/fdengine/fullduplex/redis/internal/command"
	"github.com/fdengine/fullduplex/redis/internal/failure"
	"github.com/fdengine/fullduplex/redis/internal/retry"
)

// resolve attaches a description from COMMAND INFO to cmd, or to each command of a transaction, if
// the built-in command table lacks it. If wait is false, it uses only cached descriptions, looks
// the others up in the background and never fails; call may then be nil.
func (c *core) resolve(ctx context.Context, call *retry.Record, cmd fdengine.Command, wait bool) error {
	switch v := cmd.(type) {
	case *Cmd:
		return c.resolveCmd(ctx, call, v, wait)
	case *Tx:
		return c.resolveAll(ctx, call, v.cmds, wait)
	}
	return nil
}

func unknown(cmd *Cmd) bool { return cmd != nil && !cmd.tableEntry().Known }

func (c *core) resolveAll(ctx context.Context, call *retry.Record, cmds []*Cmd, wait bool) error {
	if !slices.ContainsFunc(cmds, unknown) {
		return nil
	}
	// Do not wait for lookups if any command has a timeout or fails fast: a lookup for one command
	// could make another miss its deadline.
	wait = wait && call.Timeout == 0 && !call.FailFast &&
		!slices.ContainsFunc(cmds, func(cmd *Cmd) bool { return cmd != nil && (cmd.timeout > 0 || cmd.fast) })
	for _, cmd := range cmds {
		if err := c.resolveCmd(ctx, call, cmd, wait); err != nil {
			return err
		}
	}
	return nil
}

func (c *core) resolveCmd(ctx context.Context, call *retry.Record, cmd *Cmd, wait bool) error {
	if !unknown(cmd) || !cmd.args.Named {
		return nil
	}
	var room [command.MaxName]byte
	name := command.AppendUpper(room[:0], cmd.args.At(0))
	if len(name) == 0 {
		return nil
	}
	d := c.catalog.Get(name)
	if d == nil || time.Now().After(d.Expires) {
		key, _ := cmd.Key()
		q := &infoQuery{node: c.backend.primaryOf(key), name: string(name), old: d}
		if wait && (d == nil || d.Entry == nil) {
			var err error
			if d, err = q.run(ctx, call); err != nil {
				return err
			}
		} else {
			q.start()
		}
	}
	if d != nil {
		cmd.entry = d.EntryFor(&cmd.args)
	}
	return nil
}

// infoQuery is a COMMAND INFO lookup of one command name, sent on a shared connection.
type infoQuery struct {
	node *node
	name string
	old  *command.Description // the cached description of the command, or nil
	cmd  Cmd
}

// safe reports whether a handshake has shown that COMMAND can be sent. Some proxies close the
// connection when they receive it.
func (q *infoQuery) safe() bool { return q.node.hasConnected() && !q.node.dial.Handshake.Peer.Bare() }

// hasConnected reports whether the shared connection has ever completed a handshake.
func (n *node) hasConnected() bool {
	select {
	case <-n.engine.Ready():
		return true
	default:
		return false
	}
}

func (q *infoQuery) request() *Cmd {
	return q.cmd.Reset("COMMAND").Arg("INFO").Arg(q.name).WithBudget(1)
}

// run sends the query and waits for the description. It returns nil and no error if the command
// should be sent without a description.
func (q *infoQuery) run(ctx context.Context, call *retry.Record) (*command.Description, error) {
	var err error
	if !q.node.hasConnected() {
		err = call.DoAuxiliary(ctx, q.node.engine, Ping())
	}
	if serverAnswered(err) && q.safe() {
		err = call.DoAuxiliary(ctx, q.node.engine, q.request())
	}
	// After ErrClosed, go on without a description: the client may be open, and only this shard
	// removed.
	if d := q.store(err); d != nil || errors.Is(err, fdengine.ErrClosed) {
		return d, nil
	}
	return nil, failure.WithFate(ctx, carry.NotSent, err)
}

// start begins a background lookup, unless one is under way.
func (q *infoQuery) start() {
	if !q.safe() {
		return
	}
	if q.old == nil {
		q.old = new(command.Description)
		if !q.node.catalog.Put(q.name, nil, q.old) {
			return
		}
	}
	if !q.old.Pending.Swap(true) && q.node.engine.TrySubmit(q.request(), q) != nil {
		q.old.Pending.Store(false)
	}
}

// Complete implements fdengine.Completion.
func (q *infoQuery) Complete(_ fdengine.Command, err error) {
	q.store(err)
	q.old.Pending.Store(false)
}

// store caches the command description that the query returned, and returns it. It returns nil if
// the server was not reached.
func (q *infoQuery) store(err error) *command.Description {
	if !serverAnswered(err) && !errors.Is(err, fdengine.ErrBudget) {
		return nil
	}
	d := &command.Description{Expires: time.Now().Add(command.DescribedFor)}
	if q.old != nil { // keep the old description if the refresh failed
		d.Entry, d.Subs = q.old.Entry, q.old.Subs
	}
	if err == nil && q.cmd.replied() {
		if infos, err := command.Parse(q.cmd.reply); err == nil {
			d = command.NewDescription(infos)
		}
	}
	q.node.catalog.Put(q.name, q.old, d)
	return d
}
