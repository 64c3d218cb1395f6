package redis

import (
	"cmp"
	"context"
	"time"

	"github.com/fdengine/fullduplex/carry"
	"github.com/fdengine/fullduplex/fdengine"
	"github.com/fdengine/fullduplex/pool"
)

// unblock sends CLIENT UNBLOCK for the command that blocks conn, and reports whether that command
// has finished. If not, the caller must close conn. Closing it right away could lose an element
// that the server pops at that moment. The caller closes answered when the reply has arrived or
// conn has failed.
func (n *node) unblock(conn *pool.Conn, answered <-chan struct{}) bool {
	wait := cmp.Or(n.options.CancelWait, 500*time.Millisecond)
	session, _ := conn.Session.(*Session)
	if wait < 0 || session == nil {
		return false
	}
	ctx, cancel := context.WithTimeout(context.Background(), wait)
	defer cancel()
	// The client id is valid only on the server that issued it, so check that no failover has
	// happened.
	if fdengine.FateOf(n.engine.Ping(ctx)) != carry.Answered {
		return false
	}
	if shared := n.pool.session.Load(); shared == nil || shared.Server != session.Server {
		return false
	}
	// CLIENT UNBLOCK may arrive before the command, so it is repeated.
	for pause := time.Millisecond; ; pause *= 2 {
		select {
		case <-answered:
			return true
		default:
		}
		// Send CLIENT UNBLOCK only while the blocked socket has nothing to read. If it is readable,
		// the server may have restarted and given the client id to another client.
		if conn.Quiet() && n.dispatch(ctx, Build("CLIENT").Arg("UNBLOCK").ArgInt(session.ID)) != nil {
			return false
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
// MaybeExecuted.
//
// With Options.Login, a pop or read times out on the server before each renewal, and is sent again.
func (c *Client) Blocking(ctx context.Context, cmd *Cmd) error {
	call := c.begin(cmd)
	return c.hooks.newCall(cmd).run(ctx, &call, func(ctx context.Context) error { return c.dispatchBlocking(ctx, &call, cmd) })
}
