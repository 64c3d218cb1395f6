package redis

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/fdengine/fullduplex/carry"
	"github.com/fdengine/fullduplex/fdengine"
	"github.com/fdengine/fullduplex/pool"
	"github.com/fdengine/fullduplex/redis/internal/command"
	"github.com/fdengine/fullduplex/redis/internal/lease"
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
	// The id is valid only on the server that issued it, and a failover may have replaced that.
	if fdengine.FateOf(n.engine.Ping(ctx)) != carry.Answered {
		return false
	}
	if shared := n.pool.session.Load(); shared == nil || shared.Server != session.Server {
		return false
	}
	// CLIENT UNBLOCK may arrive before the command, so it is repeated.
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
func (c *Client) Blocking(ctx context.Context, cmd *Cmd) error {
	if c.hooks != nil {
		return c.hooks.newCall(cmd).run(ctx, func(ctx context.Context) error { return c.dispatchBlocking(ctx, cmd) })
	}
	return c.dispatchBlocking(ctx, cmd)
}

// firstCommand is the command that selects the master of a dedicated connection.
type firstCommand struct {
	cmd   fdengine.Command
	watch bool      // it is the WATCH of Client.Watch
	since time.Time // MaxOutage counts from here
}

// follow runs a command on a dedicated connection to its master, and on success returns the connection
// for the caller to close. Within MaxOutage it retries attempts that provably had no effect.
func (c *core) follow(ctx context.Context, f firstCommand) (_ *Conn, err error) {
	migrating := false // the last reply to a WATCH was ASK or TRYAGAIN
	defer func() {
		if err != nil && migrating {
			err = fmt.Errorf("redis: cannot watch a missing or moved key while its slot is migrating; retry when the migration ends: %w", err)
		}
	}()
	var importing *node // named by an ASK redirect
	for failures := 0; ; failures++ {
		conn, err := c.borrow(ctx, &f, importing)
		if err != nil {
			return nil, err
		}
		conn.lender = c.router
		sent := time.Now()
		if err = f.run(ctx, conn); err == nil {
			return conn, nil
		}
		if e, ok := errors.AsType[*ServerError](err); ok && f.watch {
			migrating = e.Code == "ASK" || e.Code == "TRYAGAIN"
		}
		moved := errors.Is(err, ErrMasterChanged) && (f.watch || fdengine.FateOf(err) == carry.NotSent)
		if !moved && !conn.retryable || ctx.Err() != nil {
			return nil, err
		}
		if time.Since(sent) > min(time.Second, c.options.outage()/2) && f.blocks() {
			f.since, failures = time.Now(), 0 // it was being served until now
		}
		asked := importing != nil
		if !f.watch { // an importing node may not have the transaction's other keys yet
			importing = conn.importing
		}
		end := f.since.Add(c.options.outage())
		if importing == nil || asked { // two nodes may redirect to each other for a while
			limited, cancel := context.WithDeadline(ctx, end)
			c.leases.Pause(limited, min(failures, 4), nil)
			cancel()
		}
		if !time.Now().Before(end) {
			return nil, err
		}
	}
}

// borrow takes a connection for one attempt.
func (c *core) borrow(ctx context.Context, f *firstCommand, importing *node) (conn *Conn, err error) {
	kind := lease.Blocking
	if f.watch {
		kind = lease.Lent
	}
	take := func(master *node) (err error) {
		conn, err = master.take(ctx, kind, &f.since)
		return err
	}
	if importing != nil {
		if err = take(importing); err == nil {
			conn.asking = true
		}
		if !errors.Is(err, fdengine.ErrClosed) {
			return conn, err
		}
	}
	err = c.onNode(f.cmd, take)
	return conn, err
}

func (f *firstCommand) blocks() bool {
	cmd, ok := f.cmd.(*Cmd)
	return ok && !f.watch && cmd.entry.Conflict == command.Blocks
}

// run sends the command and closes conn unless it succeeds.
func (f *firstCommand) run(ctx context.Context, conn *Conn) (err error) {
	cmd := f.cmd
	if script, ok := cmd.(*Cmd); ok && !f.watch && script.entry.Script && conn.node.owner != nil {
		cmd, _ = wrapForCluster(script, nil) // tells a redirect from the script's own error
	} else if conn.lender != nil && slotGuard(cmd) != nil {
		cmd, _ = wrapForCluster(cmd, nil)
	}
	err = errNoReturn // a callback may end the goroutine
	defer func() {
		if conn.asking = false; err != nil {
			conn.Close()
		}
	}()
	err = conn.do(ctx, cmd)
	if m, ok := cmd.(*wrappedScript); ok && m.full && fdengine.FateOf(err) == carry.Answered {
		return conn.do(ctx, m.Cmd)
	}
	return err
}

// refusedUnrun reports whether v proves that cmd did not run and may succeed later or elsewhere.
func refusedUnrun(cmd fdengine.Command, v fdengine.Verdict) bool {
	if own, ok := cmd.(ownCmd); ok && own.Spec().Opaque && (own.entry.Script || v.Then != fdengine.Reroute) {
		return false // user code may have produced the error after it wrote
	}
	return v.Ran == fdengine.RanNo && (v.Then == fdengine.Reroute || v.Then == fdengine.RetryHere)
}
