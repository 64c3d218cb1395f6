package redis

import (
	"cmp"
	"context"
	"time"

	"github.com/fdengine/fullduplex/carry"
	"github.com/fdengine/fullduplex/fdengine"
	"github.com/fdengine/fullduplex/pool"
	"github.com/fdengine/fullduplex/redis/internal/vconnhook"
)

// replyWait waits for the reply to a canceled command on conn, and reports whether it came.
type replyWait func(n *node, conn *pool.Conn, answered <-chan struct{}) bool

// takesEntriesKey marks the context of a consumer's read that does not block. Its reply is worth the
// same wait as that of a blocking read, because the server has counted its entries as delivered.
type takesEntriesKey struct{}

// replyWaitFor returns how a cancel waits for a command's reply, or nil if it does not wait.
func (c *Conn) replyWaitFor(ctx context.Context, hold time.Duration) replyWait {
	switch {
	case !c.lent():
		return nil
	case hold != 0:
		return (*node).unblock
	case ctx.Value(takesEntriesKey{}) != nil:
		return (*node).awaitReply
	}
	return nil
}

func (n *node) cancelWait() time.Duration { return cmp.Or(n.options.CancelWait, 500*time.Millisecond) }

// awaitReply is the replyWait of a command that does not block.
func (n *node) awaitReply(_ *pool.Conn, answered <-chan struct{}) bool {
	select {
	case <-answered:
		return true
	case <-time.After(n.cancelWait()):
		return false
	}
}

// checkUnblock guards every CLIENT UNBLOCK with the id of conn. An id is valid only on the server
// process that issued it: after a failover or restart, another client may have it.
func (n *node) checkUnblock(ctx context.Context, conn *pool.Conn) vconnhook.Validity {
	// The PING makes a shared connection that was lost reconnect before it is compared.
	if conn.Session == nil || fdengine.FateOf(n.engine.Ping(ctx)) != carry.Answered {
		return vconnhook.Invalid
	}
	switch shared := n.pool.latest.Load(); {
	case shared == nil:
		return vconnhook.Invalid
	case shared.ServerID != "" && conn.ServerID != "":
		if shared.ServerID != conn.ServerID {
			return vconnhook.Invalid
		}
	case shared.Session == nil || serverBehind(shared) != serverBehind(conn):
		return vconnhook.Invalid
	case !conn.Quiet(): // a restart keeps the addresses, but closes conn
		return vconnhook.Readable
	}
	return vconnhook.Valid
}

// unblock sends CLIENT UNBLOCK for the command that blocks conn, and reports whether that command
// has finished. If not, the caller must close conn. Closing it right away could lose an element
// that the server pops at that moment. The caller closes answered when the reply has arrived or
// conn has failed.
func (n *node) unblock(conn *pool.Conn, answered <-chan struct{}) bool {
	wait := n.cancelWait()
	session, _ := conn.Session.(*Session)
	if wait < 0 || session == nil {
		return false
	}
	ctx, cancel := context.WithTimeout(context.Background(), wait)
	defer cancel()
	// CLIENT UNBLOCK may arrive before the command, so it is repeated.
	for pause := time.Millisecond; ; pause *= 2 {
		select {
		case <-answered:
			return true
		default:
		}
		switch n.checkUnblock(ctx, conn) {
		case vconnhook.Invalid:
			return false
		case vconnhook.Valid:
			if n.dispatch(ctx, Build("CLIENT").Arg("UNBLOCK").ArgInt(session.ID)) != nil {
				return false
			}
		}
		select {
		case <-answered:
			return true
		case <-ctx.Done():
			return false
		case <-time.After(pause):
		}
	}
}

// Blocking runs a command that may block, such as BLPOP or XREAD with BLOCK, on a dedicated
// connection and waits for its reply. It waits first if Options.Blocking others are running. The
// command runs at most once: it moves to a new master if the old one refuses it, and otherwise
// fails with [ErrMasterChanged], fate MaybeExecuted. To wait for replicas use [Client.DoAndWait].
//
// When ctx is done, the client unblocks the command, so nothing is lost. Blocking then returns nil
// if the command got an element after all, or else an error that matches ctx.Err(), with fate
// Answered. That takes two more round trips, and at most Options.CancelWait. If CLIENT UNBLOCK is
// denied or unanswered, or the server has changed, the connection is cut and the fate is
// MaybeExecuted. A canceled command that cannot block, such as XREADGROUP without BLOCK, is cut at
// once, and is MaybeExecuted if it was sent.
//
// With Options.Login, a pop or read times out on the server before each renewal, and is sent again.
//
// CLIENT UNBLOCK takes only an id. If a server vanishes without closing the connection and another
// takes over its addresses, canceling a blocking command can end the wait of the client that has
// this id on the new server.
func (c *Client) Blocking(ctx context.Context, cmd *Cmd) error {
	call := c.begin(cmd)
	return c.hooks.newCall(cmd).run(ctx, &call, func(ctx context.Context) error { return c.dispatchBlocking(ctx, &call, cmd) })
}
