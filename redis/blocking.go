package redis

import (
	"cmp"
	"context"
	"errors"
	"time"

	"github.com/fdengine/fullduplex/carry"
	"github.com/fdengine/fullduplex/fdengine"
	"github.com/fdengine/fullduplex/pool"
)

// refusedAsFormerPrimary reports whether err proves that a command did not run because the primary
// has changed, and n can find the new one.
func (n *node) refusedAsFormerPrimary(err error) bool {
	if errors.Is(err, ErrMasterChanged) {
		return fdengine.FateOf(err) == carry.NotSent
	}
	var e *ServerError
	if !errors.As(err, &e) || !n.discovers() && e.Code != "REDIRECT" {
		return false
	}
	v := judge(e, "")
	return v.Ran == fdengine.RanNo && (v.Then == fdengine.Reroute || v.Then == fdengine.RetryHere)
}

// redirected passes a redirect from a dedicated connection to the router. For an ASK it returns the
// node to try once, and otherwise nil.
func (n *node) redirected(v fdengine.Verdict) (importing *node) {
	if r := n.options.Engine.Rerouter; r != nil && v.Then == fdengine.Reroute {
		r.Reroute(v.Hint)
		if r := n.owner; r != nil && len(v.Hint.Prefix) > 0 {
			return r.nodeAt(v.Hint.Addr)
		}
	}
	return nil
}

// unblock makes the server answer the command that blocks conn, and reports whether it did; if not,
// conn must be cut. Closing it without asking could lose an element that the server pops meanwhile.
// answered is closed when the reply has arrived.
func (n *node) unblock(conn *pool.Conn, answered <-chan struct{}) bool {
	wait := cmp.Or(n.options.CancelWait, 500*time.Millisecond)
	session, _ := conn.Session.(*Session)
	if wait < 0 || session == nil {
		return false
	}
	ctx, cancel := context.WithTimeout(context.Background(), wait)
	defer cancel()
	// The id means something only to the server that gave it; a failover may lead to another.
	if fdengine.FateOf(n.engine.Ping(ctx)) != carry.Answered {
		return false
	}
	if shared := n.pool.session.Load(); shared == nil || shared.Server != session.Server {
		return false
	}
	// It may reach the server before the command does: then it is asked again.
	for pause := time.Millisecond; ; pause *= 2 {
		if n.dispatch(ctx, Build("CLIENT").Arg("UNBLOCK").ArgInt(session.ID)) != nil {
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

// Blocking runs one command that may block (BLPOP and its relatives, XREAD and XREADGROUP with
// BLOCK) on a connection of its own, and waits for its reply, for as long as the server holds
// it, and before that while Options.Blocking others are waiting. The command runs at most once: it moves to
// a new master if the old one refuses it, and otherwise fails with [ErrMasterChanged], fate
// MaybeExecuted. To wait for replicas use [Client.DoAndWait].
//
// When ctx ends, the server is told to stop blocking, and nothing is lost: either the command has
// taken something after all, and Blocking returns nil with that reply; or it returns an error that
// matches ctx.Err(), with fate Answered when the server said that it took nothing. That takes two
// round trips more, at most Options.CancelWait. When the server cannot be asked (no right to CLIENT
// UNBLOCK, no answer, another server by now), the connection is cut, fate MaybeExecuted.
func (c *Client) Blocking(ctx context.Context, cmd *Cmd) error {
	if c.hooks != nil {
		return c.hooks.newCall(cmd).run(ctx, func(ctx context.Context) error { return c.dispatchBlocking(ctx, cmd) })
	}
	return c.dispatchBlocking(ctx, cmd)
}
