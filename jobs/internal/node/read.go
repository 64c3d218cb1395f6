package node

import (
	"time"

	"github.com/fdengine/fullduplex/jobs/internal/queue"
)

// Reading is a linearizable read in progress.
type Reading struct {
	n     *Node
	err   error
	term  uint64
	began time.Time
}

// Read begins a linearizable read in the given term.
func (n *Node) Read(term uint64) Reading {
	if term == 0 || n.Term() != term {
		return Reading{err: n.Refusal()}
	}
	r := Reading{n: n, term: term, began: time.Now()}
	select {
	case n.reads <- struct{}{}:
	default:
	}
	return r
}

// Refused returns the error of a read that Read rejected at once, or nil.
func (r Reading) Refused() error { return r.err }

// promptReads triggers heartbeats for waiting reads. It keeps at most one VerifyLeader request in
// flight, because a full queue of them can block Raft's shutdown.
func (n *Node) promptReads() {
	for {
		select {
		case <-n.reads:
			_ = await(n.ctx, n.raft.Load().VerifyLeader())
		case <-n.ctx.Done():
			return
		}
	}
}

// Do confirms leadership and calls f with the current state, which includes every write that any
// node acknowledged before Read. f must not modify or retain any part of the state. An error is a
// *wire.Refusal. It means that f was not called, or that its result must be discarded because a
// payload was unreadable.
func (r Reading) Do(f func(*queue.State)) error {
	return r.DoThen(func(s *queue.State) func() {
		f(s)
		return func() {}
	})
}

// DoThen is like Do, but also calls the function that f returns. That function runs after the state
// is unlocked, and may still load the payloads and outputs that the state referred to.
func (r Reading) DoThen(f func(*queue.State) (then func())) error {
	if r.err != nil {
		return r.err
	}
	if !r.n.transport.AwaitQuorum(r.n.id(), r.term, r.began) {
		return r.n.Refusal()
	}
	defer r.n.store.Hold()()
	var then func()
	r.n.View(func(s *queue.State) { then = f(s) })
	then()
	if r.n.store.Err() != nil {
		return r.n.Refusal()
	}
	return nil
}

// View calls f with this node's current state, which may be behind the leader's. f must not modify
// or retain any part of the state.
func (n *Node) View(f func(*queue.State)) {
	n.machine.mu.RLock()
	defer n.machine.mu.RUnlock()
	f(n.machine.state)
}
