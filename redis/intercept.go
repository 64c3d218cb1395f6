package redis

import (
	"context"
	"errors"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/fdengine/fullduplex/fdengine"
)

// Interceptor observes, rewrites or refuses the calls of a client; see [Client.WithInterceptors]. A
// call is one command, or a whole pipeline, transaction or script. Any field may be nil. The
// functions must be safe for concurrent use.
//
// If one of the functions panics, the commands are restored and the After of each earlier
// interceptor runs before the panic propagates to that function's caller.
//
// An interceptor sees these as one call each:
//
//   - RunScript, as EVALSHA, including the fallback to the source;
//   - Watch, as a WATCH that ends after the callback, and each call in the callback;
//   - each page of a scan iterator, and each command of a [StreamConsumer];
//   - the first SUBSCRIBE of a subscription and each later change or Ping, but no messages;
//   - each job of a producer, as the RPUSH, LPUSH, XADD or EVAL that would append it alone.
//
// A typed call whose arguments are rejected reaches no interceptor. A [Tracer] is always outermost.
type Interceptor struct {
	// Before runs on the caller's goroutine and returns the context for the rest of the call. An error
	// refuses the whole call: nothing is sent, and the caller gets that error with the fate NotSent.
	Before func(ctx context.Context, call *Call) (context.Context, error)

	// Key runs after Before, and returns the key to send in place of each key of the call. Routing and
	// the cache use the result. Patterns, channels, keys inside a script and keys in replies are left
	// as they are. A call whose keys are unknown is refused with [ErrUnknownKeys].
	//
	// Key does not get arguments that the server does not declare as keys, as in CLUSTER KEYSLOT.
	//
	// A producer's key is rewritten once, by its constructor. Key gets a background context from
	// that constructor, MasterOf, Fire, TrySubmit and StreamConsumer.Close, so take a tenant's
	// prefix from the view rather than from the context.
	Key func(ctx context.Context, key string) string

	// After runs once with the result, unless this interceptor's Before refused the call or was
	// never reached. It gets the context that Before returned, and sees the keys that Before saw.
	// For an asynchronous call it runs just before the completion, on the same goroutine, and must
	// not block.
	After func(ctx context.Context, call *Call, err error)
}

// ErrUnknownKeys means that an [Interceptor] rewrites keys, but the client cannot locate the keys
// of a command. Either the command has a custom type, or the server has not described it. Nothing
// was sent.
//
// Until the server has described a module's command, [Cmd.Keys] guesses that the first argument is
// the key. TrySubmit, Fire and a Stream that is given context.Background() do not wait for that
// description, so with Interceptor.Key they fail with ErrUnknownKeys; send such a command with Do
// first.
var ErrUnknownKeys = errors.New("redis: cannot rewrite the keys of an unknown command")

var errPanicked = errors.New("redis: the call panicked")

// Call describes a call to an [Interceptor], which must not modify it or keep it after the call.
type Call struct {
	// Name is the command's name, such as GET. For several commands it is PIPELINE or MULTI,
	// followed by the commands' name if they all have the same one. It never contains arguments.
	Name string
	// Cmds are the commands in order; see [Cmd.Name], [Cmd.Keys] and [Cmd.Arguments]. In After, their
	// replies can be read too, except for Ping, Watch, subscriptions and producers. Cmds is empty for an
	// empty batch or Tx, and for a custom fdengine.Command that embeds neither a *Cmd nor a *Tx.
	Cmds  []*Cmd
	Start time.Time

	hooks     *hooks
	conn      *Conn  // set for a call on a dedicated connection
	tx        *Tx    // set if the call is a transaction
	size      int    // the value for CallInfo.BatchSize
	key       []byte // the first key after rewriting; nil if there is none
	opaque    bool   // the command is a custom fdengine.Command, so its keys are unknown
	async     bool   // the call is asynchronous, so the caller may reuse its arguments before it ends
	noWait    bool   // the call must not block
	keysFinal bool   // the keys have already been rewritten by Interceptor.Key
	entered   []layer
}

// Addr returns the address of the server for the call. That is the address of its dedicated
// connection, or else the primary that owns its first key as far as the client knows. Before
// discovery it is the first configured address.
func (call *Call) Addr() string {
	switch {
	case call.conn == nil:
		return call.hooks.core.serverOf(call.key)
	case call.conn.conn == nil:
		return ""
	}
	return call.conn.conn.Addr()
}

// WithInterceptors returns a view of c whose calls pass through the interceptors of c and then
// through these, in order; After runs in the reverse order. Each call is intercepted once, however
// often it is retried, redirected or split, and also if the cache answers it.
//
// The view shares c's connections, so closing either closes both. Calls on c itself are unaffected.
// The view's pipelines, Streams, lent connections, subscriptions, producers and Masters inherit the
// interceptors. [Client.Engine], [Conn.NetConn] and the client's own commands bypass them.
func (c *Client) WithInterceptors(interceptors ...Interceptor) *Client {
	var t Tracer
	if c.hooks != nil {
		t = c.hooks.tracer
	}
	return c.withHooks(t, slices.Concat(c.hooks.interceptors(), interceptors))
}

// hooks holds the tracer and interceptors of a Client made by WithTracer or WithInterceptors. Only
// the views field changes after construction.
type hooks struct {
	core     *core
	tracer   Tracer        // may be nil
	chain    []Interceptor // all interceptors in order, starting with the one for the tracer
	traced   *hooks        // hooks with only the tracer; nil if there is no tracer
	untraced *hooks        // hooks with only the user's interceptors; nil if there are none

	views struct {
		sync.Mutex
		byNode map[*node]*Client
	}
}

// withHooks returns a Client for c with the given tracer and interceptors, both of which are
// optional.
func (c *core) withHooks(t Tracer, interceptors []Interceptor) *Client {
	if t == nil && len(interceptors) == 0 {
		return c.handle
	}
	return c.view(newHooks(c, t, interceptors))
}

func newHooks(c *core, t Tracer, interceptors []Interceptor) *hooks {
	h := &hooks{core: c, tracer: t, chain: interceptors}
	if t == nil {
		h.untraced = h
		return h
	}
	h.chain, h.traced = append([]Interceptor{tracing(t)}, interceptors...), h
	if len(interceptors) > 0 {
		h.traced, h.untraced = newHooks(c, t, nil), newHooks(c, nil, interceptors)
	}
	return h
}

// interceptors returns the user's interceptors, without the one for the tracer. h may be nil.
func (h *hooks) interceptors() []Interceptor {
	if h == nil || h.untraced == nil {
		return nil
	}
	return h.untraced.chain
}

// viewOf returns a Client for n with the interceptors of h. It returns the same Client until n is
// closed.
func (h *hooks) viewOf(n *node) *Client {
	h.views.Lock()
	defer h.views.Unlock()
	if h.views.byNode[n] == nil {
		if h.views.byNode == nil {
			h.views.byNode = map[*node]*Client{}
		}
		maps.DeleteFunc(h.views.byNode, func(n *node, _ *Client) bool { return n.leases.Alive.Err() != nil })
		h.views.byNode[n] = n.withHooks(nil, h.chain)
	}
	return h.views.byNode[n]
}

// rewriteKey applies the Key functions of the interceptors to a key that is not part of a call.
func (h *hooks) rewriteKey(key string) string {
	for _, in := range h.chain {
		if in.Key != nil {
			key = in.Key(context.Background(), key)
		}
	}
	return key
}

// members returns the commands of a *Cmd or *Tx. It is promoted to the types that embed them.
func (c *Cmd) members() []*Cmd { return []*Cmd{c} }
func (t *Tx) members() []*Cmd  { return t.cmds }

// newCall returns the Call that describes one command or transaction to the interceptors. It
// returns nil if h is nil.
func (h *hooks) newCall(cmd fdengine.Command) *Call {
	if h == nil {
		return nil
	}
	if tx, ok := cmd.(*Tx); ok {
		call := h.newBatch("MULTI", tx.cmds)
		call.tx = tx
		return call
	}
	call := &Call{Name: fdengine.NameOf(cmd), hooks: h, opaque: true}
	if m, ok := cmd.(interface{ members() []*Cmd }); ok {
		call.Cmds, call.opaque = withoutNil(m.members()), false
	}
	if k, ok := cmd.(keyed); ok {
		call.key, _ = k.Key()
	}
	return call
}

// newBatch returns the Call for a pipeline or transaction, or nil if h is nil. kind is the first
// word of its name, PIPELINE or MULTI.
func (h *hooks) newBatch(kind string, cmds []*Cmd) *Call {
	if h == nil {
		return nil
	}
	call := &Call{Name: kind, Cmds: withoutNil(cmds), hooks: h}
	call.key, _ = (&Tx{cmds: call.Cmds}).Key()
	cmds = call.Cmds
	if len(cmds) > 0 {
		first := cmds[0].SafeName()
		same := !slices.ContainsFunc(cmds, func(c *Cmd) bool { return c.SafeName() != first })
		call.nameBatch(kind, len(cmds), first, same)
	}
	return call
}

// nameBatch sets the name and size of a call of one or more commands. first is the name of the
// first command, and same is true if all have that name.
func (call *Call) nameBatch(kind string, commands int, first string, same bool) {
	switch {
	case commands == 1:
		call.Name = first
	case same:
		call.Name, call.size = kind+" "+first, commands
	default:
		call.Name, call.size = kind, commands
	}
}

func withoutNil(cmds []*Cmd) []*Cmd {
	return slices.DeleteFunc(slices.Clone(cmds), func(c *Cmd) bool { return c == nil })
}

// on records that the call runs on conn.
func (call *Call) on(conn *Conn) *Call {
	if call != nil {
		call.conn = conn
	}
	return call
}
