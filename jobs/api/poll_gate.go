package api

import (
	"context"
	"sync"
	"time"
)

// pollsAtLeader is the maximum number of lease requests for the same queues that wait at the
// leader. No memory is reserved for their replies, so this limit bounds how much data arrives at
// once when many large jobs become ready.
const pollsAtLeader = 4

// pollGates limits the lease requests that wait at the leader to pollsAtLeader per set of queues.
// Further requests wait in this process, in order.
type pollGates struct {
	mu struct {
		sync.Mutex
		byQueues map[string]*pollGate
	}
}

type pollGate struct {
	slots chan struct{}
	users int // requests that hold or await a slot; guarded by the lock of pollGates
}

// pass waits until fewer than pollsAtLeader requests are polling the given queues, and then calls
// poll. It returns without calling poll if the deadline passes, ctx is done or the server starts
// draining.
func (gs *pollGates) pass(ctx context.Context, queues string, deadline time.Time, poll func()) {
	g := gs.count(queues, 1)
	defer gs.count(queues, -1)
	select {
	case g.slots <- struct{}{}:
		defer func() { <-g.slots }()
		poll()
	case <-time.After(time.Until(deadline)):
	case <-draining(ctx):
	case <-ctx.Done():
	}
}

// count adds change to the user count of the gate for queues, and returns the gate. A gate is
// created for its first user and deleted after its last.
func (gs *pollGates) count(queues string, change int) *pollGate {
	gs.mu.Lock()
	defer gs.mu.Unlock()
	g := gs.mu.byQueues[queues]
	if g == nil {
		g = &pollGate{slots: make(chan struct{}, pollsAtLeader)}
		gs.mu.byQueues[queues] = g
	}
	if g.users += change; g.users == 0 {
		delete(gs.mu.byQueues, queues)
	}
	return g
}
