package redis

import (
	"context"
	"slices"

	"github.com/fdengine/fullduplex/fdengine"
	"github.com/fdengine/fullduplex/redis/internal/retry"
)

// doBatch runs cmds in order and fills errs. Consecutive commands share one round trip. A command
// is sent alone if it blocks, changes the connection's state or selects the shard.
func (c *Conn) doBatch(ctx context.Context, cmds []*Cmd, errs []error) error {
	call := c.client().begin(nil)
	return c.hooks.newBatch("PIPELINE", cmds).on(c).runBatch(ctx, &call, errs, func(ctx context.Context) error {
		return c.sendBatch(ctx, &call, cmds, errs)
	})
}

func (c *Conn) sendBatch(ctx context.Context, call *retry.Record, cmds []*Cmd, errs []error) error {
	if err := c.client().adapt(ctx, call, cmds, c.unbound == nil); err != nil {
		return failAll(errs, err)
	}
	for from := 0; from < len(cmds); {
		to := from
		for to < len(cmds) && c.batchable(ctx, call, cmds[to]) {
			to++
		}
		if to > from+1 {
			c.runBatch(ctx, cmds[from:to], errs[from:to])
		} else {
			one := call.For(cmds[from].Spec())
			errs[from], to = c.do(ctx, &one, cmds[from]), from+1
		}
		from = to
	}
	return fdengine.BatchError(errs...)
}

func (c *Conn) batchable(ctx context.Context, call *retry.Record, cmd *Cmd) bool {
	if c.unbound != nil || c.txSent || cmd.check() != nil || !cmd.entry.Known || cmd.entry.Unchecked {
		return false
	}
	return c.lender == nil || c.admit(ctx, call, cmd) == nil // outside a cluster, every known command is admitted
}

func (c *Conn) runBatch(ctx context.Context, cmds []*Cmd, errs []error) {
	if slices.ContainsFunc(cmds, (*Cmd).publishes) {
		c.beforePublish(ctx, cmds[0].Spec().Timeout)
	}
	b := &connBatch{cmds: cmds, replies: make([][]byte, 0, len(cmds))}
	err := c.run(ctx, b, 0)
	for i, cmd := range cmds {
		errs[i] = err
		if err == nil {
			errs[i] = c.completed(cmd, c.decode(dedicatedCmd{cmd}, b.replies[i], 0))
		}
	}
	for i, cmd := range cmds { // only now, because a check may reuse the buffer of the replies
		errs[i] = c.checkScans(ctx, cmd, errs[i])
	}
}

// connBatch combines several commands into one request on a Conn. They all have the same timeout.
type connBatch struct {
	cmds    []*Cmd
	replies [][]byte // the connRequest appends each reply as it arrives
}

// Spec implements fdengine.Speccer.
func (b *connBatch) Spec() fdengine.Spec {
	return fdengine.Spec{Frames: len(b.cmds), Timeout: b.cmds[0].Spec().Timeout}
}

// AppendRequest implements fdengine.Command.
func (b *connBatch) AppendRequest(dst []byte) ([]byte, error) {
	for _, cmd := range b.cmds {
		dst = cmd.appendTo(dst)
	}
	return dst, nil
}

// Verdict implements fdengine.Verdicter. It always delivers the batch; Conn.decode classifies each
// reply later.
func (*connBatch) Verdict([]byte, bool) fdengine.Verdict { return fdengine.Verdict{} }

// DecodeReply implements fdengine.Command. The replies are already in b.replies.
func (*connBatch) DecodeReply(fdengine.Reply) error { return nil }
