package api

import (
	"context"
	"sync"
	"time"
)

// pollsAtLeader is how many lease requests for the same queues wait at the leader. Their replies
// have no share yet, so this bounds what arrives at once when many large jobs become ready.
const pollsAtLeader = 4

// pollGates makes further requests for the same queues wait in this process, in order.
type pollGates struct {
	mu struct {
		sync.Mutex
		byQueues map[string]*pollGate
	}
}

type pollGate struct {
	slots chan struct{}
	users int // guarded by the lock of pollGates
}

// pass calls poll once it has a slot. It returns without that at the deadline, or when ctx ends or drains.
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

// count changes the users of a gate, which exists only while it has some.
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
