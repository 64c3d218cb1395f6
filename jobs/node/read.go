package node

import (
	"time"

	"github.com/fdengine/fullduplex/jobs/queue"
)

// Reading is a linearizable read in progress.
type Reading struct {
	n     *Node
	err   error
	term  uint64
	began time.Time
}

// Read begins a read in that term.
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

// promptReads triggers heartbeats for waiting reads. It keeps one request in flight, because a
// full queue of them can block Raft's shutdown.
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

// Do calls f with the state as it is then, which has all that was acknowledged before Read, by any
// node. f must neither change nor keep anything of it. An error is a *wire.Refusal; f was not
// called, or its result must be discarded because a payload was unreadable.
func (r Reading) Do(f func(*queue.State)) error {
	return r.DoThen(func(s *queue.State) func() {
		f(s)
		return func() {}
	})
}

// DoThen is Do with a second step, which f returns. That runs while entries are applied again, and
// may still load the payloads and outputs that the state had.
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
	if then(); r.n.store.Err() != nil {
		return r.n.Refusal()
	}
	return nil
}

// View calls f like Do, with the state as this node knows it: a primary may have gone further.
func (n *Node) View(f func(*queue.State)) {
	n.machine.mu.RLock()
	defer n.machine.mu.RUnlock()
	f(n.machine.state)
}
