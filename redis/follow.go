package redis

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/fdengine/fullduplex/carry"
	"github.com/fdengine/fullduplex/fdengine"
	"github.com/fdengine/fullduplex/redis/internal/command"
	"github.com/fdengine/fullduplex/redis/internal/lease"
)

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
	return conn.do(ctx, cmd)
}

// refusedUnrun reports whether v proves that cmd did not run and may succeed later or elsewhere.
func refusedUnrun(cmd fdengine.Command, v fdengine.Verdict) bool {
	if own, ok := cmd.(ownCmd); ok && own.Spec().Opaque && (own.entry.Script || v.Then != fdengine.Reroute) {
		return false // user code may have produced the error after it wrote
	}
	return v.Ran == fdengine.RanNo && (v.Then == fdengine.Reroute || v.Then == fdengine.RetryHere)
}
