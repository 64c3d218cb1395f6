package redis

import "context"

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
	Err  error  // its text may contain arguments, which servers quote in error replies
	Code string // code of an error reply, such as WRONGTYPE, or _OTHER; never user data
}

// WithTracer returns a view of c that reports each call to t: one per command, batch, transaction,
// script, Watch or subscribe, including the commands of its Streams, lent connections and cache.
// The view shares c's connections, so closing either closes both. Calls on c itself are unaffected.
// t replaces any tracer of c; nil removes it. It runs outside all interceptors.
func (c *Client) WithTracer(t Tracer) *Client {
	return c.withHooks(t, c.hooks.interceptors())
}

type spanEndKey struct{}

// tracing returns the interceptor that reports calls to t.
func tracing(t Tracer) Interceptor {
	return Interceptor{
		Before: func(ctx context.Context, call *Call) (context.Context, error) {
			ctx, end := t.StartCall(ctx, CallInfo{Name: call.Name, BatchSize: call.size})
			return context.WithValue(ctx, spanEndKey{}, end), nil
		},
		After: func(ctx context.Context, call *Call, err error) {
			ctx.Value(spanEndKey{}).(func(CallResult))(CallResult{Addr: call.Addr(), Err: err, Code: safeCode(err)})
		},
	}
}
