package target

import "sync"

// resender resends refused commands on a background goroutine, because a completion callback must not
// block waiting for room in the engine's queue. The goroutine runs only while resends are pending.
type resender struct {
	wg sync.WaitGroup
	mu struct {
		sync.Mutex
		waiting []func()
		running bool
	}
}

func (a *resender) add(send func()) {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.mu.waiting = append(a.mu.waiting, send)
	if !a.mu.running {
		a.mu.running = true
		a.wg.Go(a.run)
	}
}

// take removes and returns the pending sends. If there are none, the goroutine must exit.
func (a *resender) take() []func() {
	a.mu.Lock()
	defer a.mu.Unlock()
	all := a.mu.waiting
	a.mu.waiting = nil
	a.mu.running = len(all) > 0
	return all
}

func (a *resender) run() {
	for all := a.take(); len(all) > 0; all = a.take() {
		for _, send := range all {
			send()
		}
	}
}

// wait blocks until all pending sends have run. It must not be called concurrently with add.
func (a *resender) wait() { a.wg.Wait() }
