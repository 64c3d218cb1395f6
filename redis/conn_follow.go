package redis

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/fdengine/fullduplex/carry"
	"github.com/fdengine/fullduplex/cluster"
	"github.com/fdengine/fullduplex/fdengine"
	"github.com/fdengine/fullduplex/redis/internal/command"
	"github.com/fdengine/fullduplex/redis/internal/lease"
	"github.com/fdengine/fullduplex/redis/internal/retry"
)

// firstCommand is the command that selects the master of a dedicated connection.
type firstCommand struct {
	cmd    fdengine.Command
	watch  bool       // cmd is the WATCH of Client.Watch
	parted *partedCmd // sends a blocking cmd in parts; nil without Options.Login

	target    *node // the node named by the last redirect
	migrating bool  // the last reply to a WATCH was ASK or TRYAGAIN
}

// follow runs a command on a dedicated connection to its master, following redirects and failovers.
// On success it returns the connection, which the caller must close. It retries only attempts that
// provably had no effect.
func (c *core) follow(ctx context.Context, call *retry.Record, f firstCommand) (*Conn, error) {
	ctx, cancel := call.Bound(ctx)
	defer cancel()
	for {
		conn, err := c.borrow(ctx, call, &f)
		o := retry.Final(err)
		if err == nil {
			conn.lender = c.router
			o = f.attempt(ctx, call, conn)
			if o.Err == nil {
				return conn, nil
			}
		}
		again, err := call.Next(ctx, o)
		if again {
			continue
		}
		if f.migrating {
			err = fmt.Errorf("redis: cannot watch a missing or moved key while its slot is migrating; retry when the migration ends: %w", err)
		}
		return nil, err
	}
}

// borrow takes a connection for one attempt.
func (c *core) borrow(ctx context.Context, call *retry.Record, f *firstCommand) (conn *Conn, err error) {
	kind := lease.Blocking
	if f.watch {
		kind = lease.Lent
	}
	take := func(master *node) (err error) {
		conn, err = master.take(ctx, call, kind)
		return err
	}
	if call.Target != "" {
		if err = take(f.target); err == nil {
			conn.asking = call.Prefix.Frames > 0
		}
		if !errors.Is(err, fdengine.ErrClosed) {
			return conn, err
		}
	}
	starting := c.router.starting()
	err = c.onNode(ctx, call, f.cmd, take)
	if starting && c.router.leaveFirstMaster(ctx, err) {
		err = c.onNode(ctx, call, f.cmd, take)
	}
	return conn, err
}

// attempt sends the command once, and closes conn unless it succeeds.
func (f *firstCommand) attempt(ctx context.Context, call *retry.Record, conn *Conn) retry.Outcome {
	sent := time.Now()
	err := f.run(ctx, call, conn)
	if e, ok := errors.AsType[*ServerError](err); ok && f.watch {
		f.migrating = e.Code == "ASK" || e.Code == "TRYAGAIN"
	}
	o, unsent := retry.NotRun(err, retry.Later), fdengine.FateOf(err) == carry.NotSent
	switch v := conn.refusal; {
	case v.Then == fdengine.Reroute && conn.target != nil && !f.migrating:
		// Follow the redirect. A WATCH does not follow it while the slot is migrating, because the
		// transaction's other keys may not have moved yet.
		o, f.target = retry.Redirected(err, v.Hint), conn.target
	case v.Then != fdengine.Deliver, errors.Is(err, ErrMasterChanged) && (f.watch || unsent):
	case unsent && errors.Is(err, ErrSessionLost) && !f.watch && ctx.Err() == nil:
		o.Sent = carry.Part // count the attempt against the retry budget, in case no server ever accepts the request
	default:
		return retry.Final(err)
	}
	cmd, _ := f.cmd.(*Cmd)
	o.Served = cmd != nil && cmd.conflict() == command.Blocks && call.Served(sent)
	return o
}

// run sends the command once on conn, and closes conn if that fails. A script whose transaction was
// aborted by OOM is resent without one.
func (f *firstCommand) run(ctx context.Context, call *retry.Record, conn *Conn) (err error) {
	cmd := f.cmd
	if c, ok := cmd.(*Cmd); ok && c.tableEntry().Script && conn.node.owner != nil || conn.lender != nil && slotGuard(cmd) != nil {
		cmd = wrapForCluster(cmd)
	}
	// This error is overwritten below, unless a callback calls runtime.Goexit.
	err = errNoReturn
	defer func() {
		conn.asking = false
		if err != nil {
			conn.Close()
		}
	}()
	conn.parted = f.parted
	err = conn.do(ctx, call, cmd)
	if m, ok := cmd.(*wrappedScript); ok && m.oomAborted {
		var again bool
		again, err = call.Next(ctx, retry.NotRun(err, retry.Again))
		if again {
			return conn.do(ctx, call, m.Cmd)
		}
	}
	return err
}

// redirected passes a redirect received on a dedicated connection to the engine's Rerouter, if any.
// In a cluster it returns the node that the redirect leads to, if that is known and is not n.
func (n *node) redirected(v fdengine.Verdict) *node {
	switch r := n.options.Engine.Rerouter; {
	case r == nil || v.Then != fdengine.Reroute:
	case n.owner == nil:
		r.Reroute(v.Hint)
	default:
		if target := n.owner.redirect(v.Hint); target != n {
			return target
		}
	}
	return nil
}

var errAddressMoved = errors.New("redis: the server redirects to the address that led to it")

// redirectsToItself reports whether v names the address that c has dialed, which thus leads to another
// server by now. Discovery compares addresses, so it sees no change.
func (c *Conn) redirectsToItself(v fdengine.Verdict) bool {
	return v.Then == fdengine.Reroute && cluster.Announced(v.Hint.Addr, "", c.node.options.Map) == c.conn.Addr()
}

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
	v := verdictOf(e, "")
	return v.Ran == fdengine.RanNo && (v.Then == fdengine.Reroute || v.Then == fdengine.RetryHere)
}

// refusedUnrun reports whether v proves that cmd did not run and may succeed later or elsewhere.
func refusedUnrun(cmd fdengine.Command, v fdengine.Verdict) bool {
	if own, ok := cmd.(dedicatedCmd); ok && own.Spec().Opaque && (own.entry.Script || v.Then != fdengine.Reroute) {
		return false // a script or module may have returned the error after writing
	}
	return v.Ran == fdengine.RanNo && (v.Then == fdengine.Reroute || v.Then == fdengine.RetryHere)
}
