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
)

// resolve gives the unknown commands in cmd the server's description. Without wait it uses only
// cached ones, looks the others up in the background and never fails.
func (c *core) resolve(ctx context.Context, cmd fdengine.Command, wait bool) error {
	switch v := cmd.(type) {
	case *Cmd:
		return c.resolveCmd(ctx, v, wait)
	case *Tx:
		return c.resolveAll(ctx, v.cmds, wait && v.timeout <= 0 && !v.fast)
	}
	return nil
}

func (c *core) resolveAll(ctx context.Context, cmds []*Cmd, wait bool) error {
	if !slices.ContainsFunc(cmds, func(cmd *Cmd) bool { return cmd != nil && !cmd.described().Known }) {
		return nil
	}
	// A lookup for one command must not make another miss its deadline.
	wait = wait && !slices.ContainsFunc(cmds, func(cmd *Cmd) bool { return cmd != nil && (cmd.timeout > 0 || cmd.fast) })
	for _, cmd := range cmds {
		if err := c.resolveCmd(ctx, cmd, wait); err != nil {
			return err
		}
	}
	return nil
}

func (c *core) resolveCmd(ctx context.Context, cmd *Cmd, wait bool) error {
	if cmd == nil || cmd.described().Known || !cmd.args.Named {
		return nil
	}
	var room [command.MaxName]byte
	name := command.AppendUpper(room[:0], cmd.args.At(0))
	if len(name) == 0 {
		return nil
	}
	if cmd.args.Extra != nil {
		cmd.args.Extra.Waited = 0
	}
	d := c.catalog.Get(name)
	if now := time.Now(); d == nil || now.After(d.Expires) {
		key, _ := cmd.Key()
		q := &infoQuery{node: c.backend.primaryOf(key), name: string(name), old: d}
		if wait && (d == nil || d.Entry == nil) {
			var err error
			if d, err = q.run(ctx, cmd.timeout, cmd.fast); err != nil {
				return err
			}
			cmd.args.EnsureExtra().Waited = time.Since(now)
		} else {
			q.start()
		}
	}
	if d != nil {
		cmd.entry = d.EntryFor(&cmd.args)
	}
	return nil
}

// lacks reports whether the server is known not to have the named command. Only a server that lacks
// a part of the handshake is asked, by sending the name alone, which cannot run.
func (n *node) lacks(ctx context.Context, name string, timeout time.Duration) bool {
	peer := n.dial.Handshake.Peer
	if peer.Stats().Downgraded == 0 || peer.Bare() || n.catalog.Get([]byte(name)) != nil {
		return false
	}
	probe := Build(name).WithTimeout(timeout).FailFast()
	err := n.engine.Do(ctx, probe)
	if probe.replied() && !lacksCommand(err) {
		n.catalog.Put(name, nil, new(command.Description)) // built-in commands have no other
	}
	return lacksCommand(err)
}

// infoQuery is one COMMAND INFO on a shared connection.
type infoQuery struct {
	node *node
	name string
	old  *command.Description // in the catalog; may be nil
	cmd  Cmd
}

// safe reports whether a handshake has shown that the peer tolerates COMMAND. Some proxies disconnect.
func (q *infoQuery) safe() bool { return q.connected() && !q.node.dial.Handshake.Peer.Bare() }

func (q *infoQuery) connected() bool {
	select {
	case <-q.node.engine.Ready():
		return true
	default:
		return false
	}
}

func (q *infoQuery) request() *Cmd {
	return q.cmd.Reset("COMMAND").Arg("INFO").Arg(q.name).WithBudget(1)
}

// run waits for the description, which is nil if the command should go ahead without one.
func (q *infoQuery) run(ctx context.Context, timeout time.Duration, fast bool) (*command.Description, error) {
	ctx, cancel := failure.Within(ctx, timeout)
	defer cancel()
	var err error
	send := func(cmd *Cmd) {
		cmd.fast = fast
		err = q.node.engine.Do(ctx, cmd)
	}
	if !q.connected() {
		send(Ping())
	}
	if fdengine.FateOf(err) == carry.Answered && q.safe() {
		send(q.request())
	}
	if d := q.store(err); d != nil || errors.Is(err, fdengine.ErrClosed) { // perhaps only this shard is gone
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
		if q.old = new(command.Description); !q.node.catalog.Put(q.name, nil, q.old) {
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

// store caches the outcome. It returns nil if the server was not reached.
func (q *infoQuery) store(err error) *command.Description {
	if fdengine.FateOf(err) != carry.Answered && !errors.Is(err, fdengine.ErrBudget) {
		return nil
	}
	d := &command.Description{Expires: time.Now().Add(command.DescribedFor)}
	if q.old != nil { // a failed refresh loses nothing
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
