package redis

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/fdengine/fullduplex/fdengine"
	"github.com/fdengine/fullduplex/redis/internal/command"
	"github.com/fdengine/fullduplex/redis/internal/failure"
	"github.com/fdengine/fullduplex/redis/internal/retry"
)

// Interceptors rewrite a call's commands in place, not in a copy, because callers, fdengine Gates
// and completion callbacks must keep seeing the caller's own *Cmd. The commands are saved before
// each change, and Call.end undoes the changes in reverse order.

// layer records what Call.end must do for one step of the interceptors: restore the commands that
// the step changed, or run an Interceptor.After.
type layer struct {
	ctx   context.Context
	after func(context.Context, *Call, error) // may be nil
	saved []savedCmd                          // the previous state of each of Call.Cmds; nil if the step changed none
}

type savedCmd struct {
	args  command.Args
	entry *command.Entry
}

// run passes a synchronous call through the interceptors and calls send. If call is nil, it only
// calls send. send must not call methods of Client. r holds the call's timeout and retry state, and
// may be nil; see Call.begin.
func (call *Call) run(ctx context.Context, r *retry.Record, send func(context.Context) error) error {
	if call == nil {
		return send(ctx)
	}
	ctx, err := call.begin(ctx, r)
	if err != nil {
		return err
	}
	err = errPanicked
	defer func() { call.end(err) }()
	err = send(ctx)
	return err
}

// runBatch is like Call.run, for a pipeline. If an interceptor refuses the call, it fills errs with
// that error.
func (call *Call) runBatch(ctx context.Context, r *retry.Record, errs []error, send func(context.Context) error) error {
	sent := false
	err := call.run(ctx, r, func(ctx context.Context) error {
		sent = true
		return send(ctx)
	})
	if !sent {
		return failAll(errs, err)
	}
	return err
}

// submit is like Call.run, for an asynchronous call. The Interceptor.After functions run just
// before done is called.
func (call *Call) submit(ctx context.Context, r *retry.Record, done fdengine.Completion, send func(context.Context, fdengine.Completion) error) error {
	call.async = true
	ctx, err := call.begin(ctx, r)
	if err != nil {
		return err
	}
	if done != nil {
		done = interceptedCompletion{call, done}
	}
	err = errPanicked
	defer func() {
		if err != nil {
			call.end(err)
		}
	}()
	err = send(ctx, done)
	return err
}

// trySubmit is like Call.submit, for a call that has no context and must not block.
func (call *Call) trySubmit(done fdengine.Completion, send func(fdengine.Completion) error) error {
	call.noWait = true
	return call.submit(context.Background(), nil, done, func(_ context.Context, done fdengine.Completion) error { return send(done) })
}

type interceptedCompletion struct {
	call *Call
	next fdengine.Completion
}

// Complete implements fdengine.Completion.
func (c interceptedCompletion) Complete(cmd fdengine.Command, err error) {
	defer c.next.Complete(cmd, err) // deferred, so that the completion runs even if an interceptor panics
	c.call.end(err)
}

// begin runs the Before and Key functions of each interceptor. If it succeeds, the caller must call
// Call.end once. If it fails or panics, it has already called Call.end. r holds the call's timeout
// and retry state; it may be nil if the call never waits for the server to describe an unknown
// command.
func (call *Call) begin(ctx context.Context, r *retry.Record) (_ context.Context, err error) {
	err = errPanicked
	defer func() {
		if err != nil {
			call.end(err)
		}
	}()
	call.Start = time.Now()
	for _, cmd := range call.Cmds {
		cmd.clearReply() // a refused command must not keep the reply of its last use
	}
	chain := call.hooks.chain
	firstOfUser := len(chain) - len(call.hooks.interceptors())
	var unresolved error // error from looking up unknown commands; returned after all interceptors have run
	for i, in := range chain {
		// Look up unknown commands after the tracer has started, so that its span includes the
		// lookup.
		if i == firstOfUser {
			unresolved = call.prepare(ctx, r)
		}
		if in.Before != nil {
			next, err := in.Before(ctx, call)
			if err != nil {
				return ctx, failure.NotSent(nil, err)
			}
			if next != nil {
				ctx = next
			}
		}
		call.entered = append(call.entered, layer{ctx: ctx, after: in.After})
		if in.Key != nil && !call.keysFinal && unresolved == nil {
			if err := call.rewrite(func(key string) string { return in.Key(ctx, key) }); err != nil {
				return ctx, failure.NotSent(nil, err)
			}
		}
	}
	return ctx, unresolved
}

// prepare makes the commands safe for the user's interceptors to read, and locates their keys.
func (call *Call) prepare(ctx context.Context, r *retry.Record) error {
	err := call.resolve(ctx, r)
	for _, cmd := range call.Cmds {
		if cmd.typed() {
			cmd.call.direct = keepFrame // keep the reply's frame, because Interceptor.After may read it
		}
	}
	if call.async && slices.ContainsFunc(call.Cmds, func(c *Cmd) bool { return c.args.Borrows() }) {
		for i, was := range call.save() {
			call.Cmds[i].args = was.args.Detached()
		}
	}
	return err
}

// resolve asks the server to describe the call's unknown commands, including their key positions.
// If an interceptor rewrites keys, resolve waits for the answer, up to the call's shortest timeout.
// Otherwise it waits only if the same call would wait on a client without interceptors. It never
// waits if call.noWait is set or r is nil.
func (call *Call) resolve(ctx context.Context, r *retry.Record) error {
	if !slices.ContainsFunc(call.Cmds, unknown) {
		return nil
	}
	c := call.hooks.core
	if call.noWait || r == nil {
		return c.resolveAll(ctx, nil, call.Cmds, false)
	}
	rewrites := slices.ContainsFunc(call.hooks.chain, func(in Interceptor) bool { return in.Key != nil })
	if !rewrites && (call.async || len(call.Cmds) > 1 || call.tx != nil) {
		return c.resolveAll(ctx, r, call.Cmds, !call.async)
	}
	shortest := r.Timeout
	for _, cmd := range call.Cmds {
		if call.tx == nil && cmd.timeout > 0 && (shortest == 0 || cmd.timeout < shortest) {
			shortest = cmd.timeout
		}
	}
	for _, cmd := range call.Cmds {
		lookup := r.For(fdengine.Spec{Timeout: shortest, FailFast: cmd.fast || r.FailFast})
		if err := c.resolveCmd(ctx, &lookup, cmd, true); err != nil {
			return err
		}
	}
	return nil
}

// save records the current state of the commands for Call.end to restore, and returns that state.
// Callers compute their changes from the saved state, so that a Cmd that appears twice in a
// pipeline is not changed twice.
func (call *Call) save() []savedCmd {
	saved := make([]savedCmd, len(call.Cmds))
	for i, cmd := range call.Cmds {
		saved[i] = savedCmd{cmd.args, cmd.tableEntry()}
	}
	call.entered = append(call.entered, layer{saved: saved})
	return saved
}

// rewrite replaces each key by the result of f.
func (call *Call) rewrite(f func(key string) string) error {
	if call.opaque {
		return fmt.Errorf("%w: it is not a *Cmd or *Tx", ErrUnknownKeys)
	}
	for i, was := range call.save() {
		cmd := call.Cmds[i]
		if _, keyed := cmd.Key(); keyed && was.entry.Guessed() {
			return fmt.Errorf("%w: the server has not described %s", ErrUnknownKeys, cmd.SafeName())
		}
		cmd.args = was.entry.RewriteKeys(&was.args, f)
	}
	call.key, _ = (&Tx{cmds: call.Cmds}).Key()
	return nil
}

// end unwinds the interceptors in reverse order: it restores the commands that they changed and
// runs each Interceptor.After with err. It continues even if one of those panics.
func (call *Call) end(err error) {
	last := len(call.entered) - 1
	if last < 0 {
		return
	}
	l := call.entered[last]
	call.entered = call.entered[:last]
	defer call.end(err)
	for i, was := range l.saved {
		cmd := call.Cmds[i]
		cmd.args = was.args
		cmd.entry = was.entry
		cmd.lookedUp = true
	}
	if l.after != nil {
		l.after(l.ctx, call, err)
	}
}
