package inorder

import (
	"context"
	"errors"
	"sync"
	"sync/atomic"

	"github.com/fdengine/fullduplex/fdengine"
	"github.com/fdengine/fullduplex/redis/internal/failure"
)

// flight is the members of one Engine.DoBatch. A member is linked if its order matters to another
// one of the flight. The others are left to the engine.
//
// A refusal that retires the connection is left to the engine too: it resends such commands in
// order, ahead of those that it has not written yet. That is safe as long as no later command runs on
// the old connection, and all its replies are judged before anything is resent.
type flight struct {
	batch  *Batch
	engine *fdengine.Engine
	sent   []fdengine.Command

	requeuing atomic.Bool // mu.requeued is not empty
	holding   atomic.Bool // a member is held

	mu struct {
		sync.Mutex
		linked   map[*member]bool // nil until the first refusal
		requeued map[*member]bool // they wait in the engine for the next connection
		touched  *footprints      // of requeued
		retired  fdengine.Verdict // that requeued them
	}
	skipped bool // a member was not submitted; owned by the goroutine that submits
}

func memberOf(cmd fdengine.Command) *member {
	if c, ok := cmd.(compound); ok {
		return c.member
	}
	return cmd.(*member)
}

func (f *flight) isLinked(m *member) bool {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.linkedLocked(m)
}

func (f *flight) linkedLocked(m *member) bool {
	if f.mu.linked == nil {
		f.mu.linked = map[*member]bool{}
		before, after := f.batch.footprints(), f.batch.footprints()
		for i := range f.sent {
			early, late := memberOf(f.sent[i]), memberOf(f.sent[len(f.sent)-1-i])
			if before.conflicts(early) {
				f.mu.linked[early] = true
			}
			if after.conflicts(late) {
				f.mu.linked[late] = true
			}
			before.add(early)
			after.add(late)
		}
	}
	return f.mu.linked[m]
}

// judge returns the verdict for the engine. v is the one that the command would get by itself.
func (f *flight) judge(m *member, v fdengine.Verdict, frames []byte, maybe bool) fdengine.Verdict {
	v, withdrawn := f.decide(m, v, frames, maybe)
	for m := range withdrawn {
		f.engine.Withdraw(m.command())
	}
	return v
}

// decide is judge. It also returns the members that the engine must not resend after all.
func (f *flight) decide(m *member, v fdengine.Verdict, frames []byte, maybe bool) (_ fdengine.Verdict, withdrawn map[*member]bool) {
	if f.batch.GaveUp {
		v.Then = fdengine.Deliver
		return v, nil
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	direct := m.attempt != nil && m.direct
	if !direct && !f.linkedLocked(m) {
		return v, nil
	}
	if f.mu.requeued[m] { // this is the next connection
		f.takeRequeuedLocked()
	}
	s := m.cmd.Spec()
	m.adjust(&s)
	unrun := v.Ran == fdengine.RanNo && !s.Opaque
	behind := f.mu.touched != nil && f.mu.touched.conflicts(m)
	switch {
	case v.Then == fdengine.RetryHere && v.Conn == fdengine.Retire && unrun && !direct && !f.holding.Load():
		f.requeueLocked(m, v, frames, maybe)
		return v, nil
	case behind && v.Then == fdengine.Deliver && v.Conn == fdengine.Keep && !s.Opaque && f.batch.repeatable(m):
		f.requeueLocked(m, f.mu.retired, nil, maybe) // it has missed a write
		return f.mu.retired, nil
	case v.Then == fdengine.Deliver:
	case v.Then == fdengine.Reroute && f.batch.Rerouter == nil, !unrun && (s.Class != fdengine.Replay || s.Budget < 0):
		return v, nil // the engine delivers it, and it changed nothing that a retry would
	default:
		f.holdLocked(m)
		m.verdict, m.refusal, m.maybe = v, firstRefusal(frames), m.maybe || maybe || !unrun
		if v.Then, behind = fdengine.Deliver, true; !unrun {
			m.charged++
		}
	}
	if behind {
		withdrawn = f.takeRequeuedLocked()
		for m := range withdrawn {
			f.holdLocked(m)
		}
	}
	return v, withdrawn
}

// holdAborted holds a Wrapper, linked or not: the engine could only resend it as it is.
func (f *flight) holdAborted(m *member, frames []byte, maybe bool) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.mu.requeued[m] { // this is the next connection
		f.takeRequeuedLocked()
	}
	f.holdLocked(m)
	m.aborted, m.verdict, m.refusal, m.maybe = true, fdengine.Verdict{}, firstRefusal(frames), m.maybe || maybe
}

func (m *member) track() {
	if m.attempt == nil {
		m.attempt = new(attempt)
	}
}

func (f *flight) holdLocked(m *member) {
	m.track()
	m.held = true
	f.holding.Store(true)
	if !f.batch.holding.Swap(true) {
		f.batch.source.Resending(1)
	}
}

func (f *flight) requeueLocked(m *member, v fdengine.Verdict, frames []byte, maybe bool) {
	if f.mu.requeued == nil {
		f.mu.requeued, f.mu.touched = map[*member]bool{}, f.batch.footprints()
		f.requeuing.Store(true)
	}
	m.track()
	m.verdict, m.refusal, m.maybe = v, firstRefusal(frames), m.maybe || maybe
	f.mu.requeued[m], f.mu.retired = true, v
	f.mu.touched.add(m)
}

func (f *flight) takeRequeuedLocked() map[*member]bool {
	requeued := f.mu.requeued
	f.mu.requeued, f.mu.touched = nil, nil
	f.requeuing.Store(false)
	return requeued
}

// collect stores the outcomes of the flight, which has ended, in errs by the index of each member.
func (f *flight) collect(outcomes, errs []error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	for i, cmd := range f.sent {
		m, err := memberOf(cmd), outcomes[i]
		switch {
		case m.skip == expired:
			err = failure.Expired()
		case m.skip == deferred:
			f.holdLocked(m)
			err = nil
		case !m.isHeld() || err == nil:
		case errors.Is(err, context.Canceled) && (m.maybe || fdengine.FateOf(err) == fdengine.NotSent): // withdrawn
			err = nil
		default: // it had failed before it was to be withdrawn
			m.held = false
		}
		m.skip, errs[m.index] = submitted, err
	}
}
