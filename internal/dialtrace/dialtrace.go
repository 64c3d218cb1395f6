// Package dialtrace tells the code that gives up on a dial whether that dial was stuck in a TLS
// handshake. A server without TLS usually ignores the handshake, and the error of a context that
// expires before the dial timeout would not show that. A Trace travels in the dial's context.
package dialtrace

import (
	"context"
	"fmt"
	"sync/atomic"
	"time"
)

// Mismatch ends the text of an error that is typical when only one side uses TLS.
const Mismatch = " (possibly a TLS mismatch)"

// stuckAfter is how long a handshake must be unanswered to be worth a mention.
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

type key struct{}

// With returns a Trace of the dials that use the returned context. A Trace in ctx sees them too.
func With(ctx context.Context) (context.Context, *Trace) {
	t := &Trace{parent: From(ctx)}
	return context.WithValue(ctx, key{}, t), t
}

// From returns the Trace in ctx, or nil.
func From(ctx context.Context) *Trace {
	t, _ := ctx.Value(key{}).(*Trace)
	return t
}

// Begin records the start of a handshake with addr, unless an earlier one is still unanswered.
func (t *Trace) Begin(addr string) {
	for ; t != nil; t = t.parent {
		t.waiting.CompareAndSwap(nil, &handshake{addr, time.Now()})
	}
}

// End records that addr has answered or refused a dial.
func (t *Trace) End(addr string) {
	for ; t != nil; t = t.parent {
		if h := t.waiting.Load(); h != nil && h.addr == addr {
			t.waiting.CompareAndSwap(h, nil)
		}
	}
}

// Follow makes t report the handshakes of other as well, while its dial waits for a lookup that
// runs with another context. Follow(nil) ends that. A Trace never follows itself.
func (t *Trace) Follow(other *Trace) {
	if t != nil && t != other {
		t.follows.Store(other)
	}
}

// Explain wraps err in a description of the unanswered handshake. It returns err itself if there is
// none, or if err is nil.
func (t *Trace) Explain(err error) error {
	if t == nil || err == nil {
		return err
	}
	if h := t.waiting.Load(); h != nil && time.Since(h.since) >= stuckAfter {
		return fmt.Errorf("%w: %s does not answer the TLS handshake%s", err, h.addr, Mismatch)
	}
	return t.follows.Load().Explain(err)
}
