package redis

import (
	"context"
	"errors"
	"slices"
	"sync/atomic"

	"github.com/fdengine/fullduplex/fdengine"
)

// Tracer observes the calls of a client; see [Client.WithTracer]. Package contrib/otel implements it
// for OpenTelemetry. It must be safe for concurrent use.
type Tracer interface {
	// StartCall runs on the caller's goroutine and returns the context for the call. The client
	// calls end exactly once, before the call returns or its completion runs.
	StartCall(ctx context.Context, call CallInfo) (_ context.Context, end func(CallResult))
}

// CallInfo describes a call without its arguments.
type CallInfo struct {
	Name      string // such as GET, WATCH, MULTI, or PIPELINE SET for a batch of SETs
	BatchSize int    // commands in a batch or transaction of at least two; otherwise 0
}

// CallResult is the outcome of a traced call.
type CallResult struct {
	// Addr is the primary that owns the call's first key when the call ends, as far as the client
	// knows. Before any primary was discovered it is the first configured address.
	Addr string
	Err  error  // its text may quote arguments, because error replies do
	Code string // of an error reply: a standard code such as WRONGTYPE, or _OTHER; never user data
}

// WithTracer returns a view of c that reports each call to t: one per command, batch, transaction,
// script, Watch or subscribe, including the commands of its Streams, lent connections and cache.
// The view shares c's connections, so closing either closes both. Calls on c itself are unaffected.
// t replaces any tracer of c; nil removes it.
func (c *Client) WithTracer(t Tracer) *Client {
	if c.untraced != nil {
		c = c.untraced
	}
	if t == nil {
		return c
	}
	view := *c
	view.tracer, view.untraced, view.shared = t, c, &view
	return &view
}

// operation is a call to be traced.
type operation struct {
	name string
	size int
	key  []byte // selects the shard; nil: any
}

func describe(cmd fdengine.Command) operation {
	if tx, ok := cmd.(*Tx); ok {
		return describeBatch("MULTI", tx.Cmds())
	}
	op := operation{name: fdengine.NameOf(cmd)}
	if k, ok := cmd.(keyed); ok {
		op.key, _ = k.Key()
	}
	return op
}

func describeBatch(name string, cmds []*Cmd) operation {
	switch len(cmds) {
	case 0:
		return operation{name: name}
	case 1:
		return describe(cmds[0])
	}
	first := fdengine.NameOf(cmds[0])
	if !slices.ContainsFunc(cmds, func(c *Cmd) bool { return fdengine.NameOf(c) != first }) {
		name += " " + first
	}
	key, _ := (&Tx{cmds: cmds}).Key()
	return operation{name: name, size: len(cmds), key: key}
}

func keyedOperation(name string, keys []string) operation {
	if len(keys) == 0 {
		return operation{name: name}
	}
	return operation{name: name, key: []byte(keys[0])}
}

// startCall reports the start of op to the tracer and returns the function that reports its end.
func (c *Client) startCall(ctx context.Context, op operation) (context.Context, func(error)) {
	ctx, end := c.tracer.StartCall(ctx, CallInfo{Name: op.name, BatchSize: op.size})
	return ctx, func(err error) { end(CallResult{Addr: c.serverOf(op.key), Err: err, Code: safeCode(err)}) }
}

var errPanicked = errors.New("redis: the call panicked")

// traced runs call, which uses c.untraced, as one traced operation.
func (c *Client) traced(ctx context.Context, op operation, call func(context.Context) error) error {
	ctx, end := c.startCall(ctx, op)
	err := errPanicked
	defer func() { end(err) }()
	err = call(ctx)
	return err
}

// tracedSubmit is traced for an asynchronous call.
func (c *Client) tracedSubmit(ctx context.Context, cmd fdengine.Command, done fdengine.Completion,
	submit func(context.Context, fdengine.Completion) error,
) error {
	ctx, end := c.startCall(ctx, describe(cmd))
	if done != nil {
		done = tracedCompletion{done, end}
	}
	err := submit(ctx, done)
	if err != nil {
		end(err)
	}
	return err
}

type tracedCompletion struct {
	next fdengine.Completion
	end  func(error)
}

// Complete implements fdengine.Completion.
func (t tracedCompletion) Complete(cmd fdengine.Command, err error) {
	defer t.next.Complete(cmd, err) // even if the tracer panics
	t.end(err)
}

// traced traces one call of a lent connection. It clears the connection's tracer meanwhile, so
// that call is not traced again.
func (c *Conn) traced(ctx context.Context, op operation, call func(context.Context) error) error {
	t := c.tracer
	ctx, end := t.StartCall(ctx, CallInfo{Name: op.name, BatchSize: op.size})
	result := CallResult{Err: errPanicked}
	c.tracer = nil
	defer func() {
		if c.tracer = t; c.conn != nil {
			result.Addr = c.conn.Addr()
		}
		result.Code = safeCode(result.Err)
		end(result)
	}()
	result.Err = call(ctx)
	return result.Err
}

// serverOf returns CallResult.Addr for a key.
func (c *Client) serverOf(key []byte) string {
	if addr := c.MasterOf(key).primary.Load(); addr != nil {
		return *addr
	}
	if len(c.options.Addrs) > 0 {
		return c.options.Addrs[0]
	}
	return c.options.Addr
}

// trackPrimary makes c record each address that discovery returns.
func (c *Client) trackPrimary() {
	c.primary = new(atomic.Pointer[string])
	if find := c.options.find; find != nil {
		c.options.find = func(ctx context.Context, failed bool) (string, error) {
			addr, err := find(ctx, failed)
			if err == nil {
				c.primary.Store(&addr)
			}
			return addr, err
		}
	}
}
