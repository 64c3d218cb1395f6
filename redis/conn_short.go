package redis

import (
	"context"

	"github.com/fdengine/fullduplex/fdengine"
	"github.com/fdengine/fullduplex/redis/internal/dial"
	"github.com/fdengine/fullduplex/redis/internal/failure"
)

// This file implements the short path, a fast path for lent connections. A sequential caller's
// thread sleeps in each round trip and wakes with cold CPU caches, so the code between a reply and
// the next request costs several times more than in a benchmark without a server. The short path
// handles only small commands for which all the steps before Conn.run would do nothing.

// beginShort reports whether cmd can take the short path. If so, it has counted cmd as running, and
// the caller must call doShort. A command that would fail before the write takes the general path.
func (c *Conn) beginShort(ctx context.Context, cmd *Cmd) bool {
	direct := c.short && c.hooks == nil && c.lender == nil
	usable := !c.closed && !c.txSent && c.lost == nil
	if !direct || !usable {
		return false
	}
	plain := cmd.timeout <= 0 && cmd.tableEntry().Plain && cmd.check() == nil
	if !plain || roomForRequests(cmd) > dial.MaxShort || ctx.Err() != nil || c.stale() {
		return false
	}
	if cmd.entry.Publishes {
		c.beforePublish(ctx, 0)
	}
	return c.lost == nil && len(c.stream.Unread) == 0 && c.conn.Quiet() && c.node.leases.Begin(1)
}

// doShort is the short path's equivalent of Conn.do.
func (c *Conn) doShort(ctx context.Context, cmd *Cmd) (err error) {
	defer func() { c.node.leases.Finish(err) }()
	cmd.clearReply()
	c.shortRequest = cmd.appendTo(c.shortRequest[:0])
	// c.lost is overwritten below, unless a callback calls runtime.Goexit.
	c.refusal, c.lost = fdengine.Verdict{}, errNoReturn
	fate, err := c.stream.Send(c.shortRequest, c.node.options.writeTimeout())
	var reply []byte
	var cut error
	if err == nil {
		interrupt := c.interruptOn(ctx, nil) // set up after the write, to overlap with the server's work
		reply, err = c.stream.Receive(c.replyTimeout(0))
		cut = interrupt.disarm()
	}
	c.node.cache.Written(c.shortRequest)
	if err != nil {
		return failure.Timed(ctx, c.completed(cmd, c.abort(ctx, fate, c.stream.Explain(err, nil), cut)))
	}
	return c.completed(cmd, c.deliver(dedicatedCmd{cmd}, reply, 0, cut))
}
