package pool

import "context"

// SetTCP exposes setTCP, which sets a TCP socket option, to the external tests.
var SetTCP = setTCP

// AfterEstablish has each dial of a pool with Options.Find call f after its last check, just before it
// passes on its connection. No hook runs at that point. The pool's address must not change afterwards.
func AfterEstablish(p *Pool, f func()) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.mu.moveCtx = noMoves{context.Background(), make(chan struct{}), f}
}

// noMoves is a context that is never done, and calls stopped when a watch of it ends.
type noMoves struct {
	context.Context
	done    chan struct{}
	stopped func()
}

func (c noMoves) Done() <-chan struct{} { return c.done }

func (c noMoves) AfterFunc(func()) (stop func() bool) {
	return func() bool { c.stopped(); return true }
}
