package redis

import (
	"context"
	"slices"
	"sync"
	"time"

	"github.com/fdengine/fullduplex/fdengine"
	"github.com/fdengine/fullduplex/redis/internal/command"
	"github.com/fdengine/fullduplex/redis/internal/failure"
	"github.com/fdengine/fullduplex/redis/internal/inorder"
)

// ErrOvertaken fails a command of a pipeline that could no longer take effect in order. The server
// refused it, as with TRYAGAIN while a slot migrates, and then ran a later command on the same key.
// Its fate is NotSent, unless an earlier attempt may have run. A read whose reply was discarded for
// the same reason has the fate MaybeExecuted.
var ErrOvertaken = inorder.ErrOvertaken

// exposedReads returns the indexes of the reads that a later command of cmds may affect.
func exposedReads(cmds []*Cmd) (exposed []int) {
	first := slices.IndexFunc(cmds, func(c *Cmd) bool { return c != nil && c.described().IsRead() })
	if first < 0 || !slices.ContainsFunc(cmds[first:], func(c *Cmd) bool { return c != nil && !c.described().IsRead() }) {
		return nil
	}
	writes := command.NewFootprints(false)
	for i := len(cmds) - 1; i >= first; i-- {
		switch c := cmds[i]; {
		case c == nil:
		case !c.described().IsRead():
			writes.Add(c.entry, &c.args)
		case writes.Conflicts(c.entry, &c.args):
			exposed = append(exposed, i)
		}
	}
	return exposed
}

// OverwritesRead reports whether one of the encoded requests may change what an earlier one reads.
// If they are sent as one command, it must then be NoRetry, even if each of them is idempotent.
func OverwritesRead(requests []byte) bool {
	var room [32]Request
	all := room[:0]
	for len(requests) > 0 {
		r, n, err := ParseRequest(requests)
		if err != nil || r.entry == nil {
			return true
		}
		if requests = requests[n:]; len(all) > 0 || r.entry.IsRead() {
			all = append(all, r)
		}
	}
	writes := command.NewFootprints(false)
	for i := len(all) - 1; i >= 0; i-- {
		if r := &all[i]; !r.entry.IsRead() {
			writes.Add(r.entry, &r.args)
		} else if writes.Conflicts(r.entry, &r.args) {
			return true
		}
	}
	return false
}

// beginCall starts the clock of a call that sends its commands in several steps.
func (c *core) beginCall() inorder.Clock {
	return inorder.Clock{Began: time.Now(), MaxOutage: c.options.outage()}
}

// sendBatch runs cmds on the shared connection to one primary, wrapped as a cluster needs them.
func (n *node) sendBatch(ctx context.Context, clock inorder.Clock, cmds []*Cmd, errs []error) error {
	return n.sendAll(ctx, clock, cmds, errs, n.owner)
}

// sendAll is sendBatch. r is the router that selected n, or nil.
func (n *node) sendAll(ctx context.Context, clock inorder.Clock, cmds []*Cmd, errs []error, r *router) error {
	if n.owner == nil && len(cmds) > 1 {
		n.pipelines.Add(1)
		defer n.pipelines.Add(-1)
	}
	b := nodeBatches.Get().(*nodeBatch)
	b.node, b.routed, b.cmds = n, r, cmds
	o := &n.options.Engine
	b.run.Reset(b, inorder.Options{Clock: clock, Engine: n.engine, Rerouter: o.Rerouter, Budget: o.Budget, Sharded: n.owner != nil})
	for _, cmd := range cmds {
		var one fdengine.Command = cmd
		if cmd != nil {
			cmd.look() // a reader may describe it
		}
		if r != nil {
			one, _ = wrapForCluster(cmd, nil)
		}
		b.run.Add(one)
	}
	for _, i := range exposedReads(cmds) {
		b.run.NoReplay(i)
	}
	err := b.run.Do(ctx, errs)
	if b.node, b.routed, b.cmds = nil, nil, nil; len(cmds) <= maxPooledBatch {
		nodeBatches.Put(b)
	}
	return err
}

// nodeBatch is the part of a pipeline that goes to one primary. It implements inorder.Source.
type nodeBatch struct {
	run    inorder.Batch
	node   *node
	routed *router // nil unless it selected the node
	cmds   []*Cmd
}

var nodeBatches = sync.Pool{New: func() any { return new(nodeBatch) }}

func (b *nodeBatch) Describe(i int) (*command.Entry, *command.Args) {
	if cmd := b.cmds[i]; cmd != nil {
		return cmd.entry, &cmd.args
	}
	return nil, nil
}

func (b *nodeBatch) Home(i int) (*fdengine.Engine, string) {
	n := b.node
	if key, ok := b.cmds[i].Key(); ok && b.routed != nil {
		n = b.routed.at(key)
	}
	return n.engine, n.serverOf(nil)
}

func (b *nodeBatch) Judge(frame []byte) fdengine.Verdict {
	return (&protocol{follows: b.node.options.Engine.Rerouter == nil}).Verdict(frame, false)
}

func (b *nodeBatch) Fail(i int, err error) { b.cmds[i].fail(err) }

func (b *nodeBatch) Bare(w inorder.Wrapper) (fdengine.Command, *fdengine.Engine) {
	bare, master := b.routed.unwrap(w.(*wrappedScript))
	bare.deadline = time.Time{} // the batch keeps the time
	return bare, master.engine
}

func (b *nodeBatch) Resending(delta int64) {
	if r := b.node.owner; r != nil {
		r.resending.Add(delta)
	} else {
		b.node.resending.Add(delta)
	}
}

func (*nodeBatch) ErrorOf(e *failure.Reply) error   { return (*ServerError)(e) }
func (*nodeBatch) ReplyOf(err error) *failure.Reply { return replyOf(err) }

// replyOf returns the error reply that err is, or nil. It does not unwrap err.
func replyOf(err error) *failure.Reply {
	e, _ := err.(*ServerError)
	return (*failure.Reply)(e)
}
