// This file lets code that abandons a dial find out whether the dial was stuck in a TLS
// handshake. A server without TLS usually ignores the handshake, and the error of a context that
// expires before the dial timeout would not show that. A Trace is passed in the dial's context.

package dialctx

import (
	"context"
	"fmt"
	"sync/atomic"
	"time"
)

// Mismatch is the suffix added to an error that is typical when only one side uses TLS.
const Mismatch = " (possibly a TLS mismatch)"

// stuckAfter is how long a TLS handshake must be unanswered before Explain reports it.
const stuckAfter = 200 * time.Millisecond

// Trace records an unanswered TLS handshake. It is safe for concurrent use, and a nil Trace records
// nothing.
type Trace struct {
	parent  *Trace
	waiting atomic.Pointer[handshake]
	follows atomic.Pointer[Trace]
}

type handshake struct {
	addr  string
	since time.Time
}

type traceKey struct{}

// WithTrace returns a new context and a Trace of the dials that use it. If ctx already has a Trace, that
// one records the dials too.
func WithTrace(ctx context.Context) (context.Context, *Trace) {
	t := &Trace{parent: TraceOf(ctx)}
	return context.WithValue(ctx, traceKey{}, t), t
}

// TraceOf returns the Trace in ctx, or nil.
func TraceOf(ctx context.Context) *Trace {
	t, _ := ctx.Value(traceKey{}).(*Trace)
	return t
}

// Begin records the start of a TLS handshake with addr in t and its ancestors. A Trace holds only
// one handshake, so a Trace that already has an unanswered one keeps it and ignores this one.
func (t *Trace) Begin(addr string) {
	for ; t != nil; t = t.parent {
		t.waiting.CompareAndSwap(nil, &handshake{addr, time.Now()})
	}
}

// End records that the server at addr has answered or refused a dial, so that its TLS handshake no
// longer counts as unanswered.
func (t *Trace) End(addr string) {
	for ; t != nil; t = t.parent {
		if h := t.waiting.Load(); h != nil && h.addr == addr {
			t.waiting.CompareAndSwap(h, nil)
		}
	}
}

// Follow makes t also report the unanswered TLS handshakes recorded in the other Trace. Use it
// while t's dial waits for a server lookup, such as a Sentinel query, that dials with another
// context. Call Follow(nil) afterwards. It does nothing if other is t.
func (t *Trace) Follow(other *Trace) {
	if t != nil && t != other {
		t.follows.Store(other)
	}
}

// Explain adds to err that a server is not answering the TLS handshake, if one has been unanswered
// for at least stuckAfter. It returns err itself if there is none, or if err is nil.
func (t *Trace) Explain(err error) error {
	if t == nil || err == nil {
		return err
	}
	if h := t.waiting.Load(); h != nil && time.Since(h.since) >= stuckAfter {
		return fmt.Errorf("%w: %s does not answer the TLS handshake%s", err, h.addr, Mismatch)
	}
	return t.follows.Load().Explain(err)
}
