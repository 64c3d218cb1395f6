package batcher

import (
	"slices"
	"sync"
	"time"
)

// trimEvery is how often a RunnerPool dismisses the runners that it has not needed since the last time.
const trimEvery = 100 * time.Millisecond

// RunnerPool keeps the goroutines that have sent a batch, for the next batch of any of its queues. A new goroutine
// has to grow its stack, which is much of the cost of a small batch. The zero value is ready for use.
type RunnerPool struct {
	mu struct {
		sync.Mutex             // taken inside the lock of a queue
		idle       []waiting   // the last one gets the next task
		timer      *time.Timer // calls trim; not nil while a runner is idle
	}
}

// waiting is an idle runner.
type waiting struct {
	*runner
	last   *Queue // of its last task
	unused bool   // it has had no task since the timer was set
}

// task is a batch, and the index of the worker that sends it. The zero value is no task.
type task struct {
	worker int
	batch  *Batch
}

// runner is a goroutine that sends batches.
type runner struct {
	tasks  chan task // gets a task for each wait in a RunnerPool, or is closed
	exited chan struct{}
}

func newRunner() *runner { return &runner{make(chan task, 1), make(chan struct{})} }

// start gives t to the runner that became idle last, or to a new one.
func (p *RunnerPool) start(t task) {
	if r := p.take(); r != nil {
		r.tasks <- t
	} else {
		go newRunner().work(t)
	}
}

func (p *RunnerPool) take() *runner {
	p.mu.Lock()
	defer p.mu.Unlock()
	last := len(p.mu.idle) - 1
	if last < 0 {
		return nil
	}

	r := p.mu.idle[last].runner
	p.mu.idle = slices.Delete(p.mu.idle, last, last+1)
	return r
}

// keep lets r, which has worked for q, wait for a task for up to twice trimEvery.
func (p *RunnerPool) keep(r *runner, q *Queue) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.mu.idle = append(p.mu.idle, waiting{r, q, p.mu.timer == nil})
	if p.mu.timer == nil {
		p.mu.timer = time.AfterFunc(trimEvery, p.trim)
	}
}

func (p *RunnerPool) trim() {
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, r := range p.removeLocked(func(w waiting) bool { return w.unused }) {
		close(r.tasks)
	}
	for i := range p.mu.idle {
		p.mu.idle[i].unused = true
	}
	if p.mu.timer != nil {
		p.mu.timer.Reset(trimEvery)
	}
}

// Dismiss ends the idle runners whose last task was for q, or all if q is nil. It awaits their exit, which
// runs no user code.
func (p *RunnerPool) Dismiss(q *Queue) {
	p.mu.Lock()
	leaving := p.removeLocked(func(w waiting) bool { return q == nil || w.last == q })
	p.mu.Unlock()

	// One at a time, each runs in the caller's place. Woken together, they would wait behind all busy goroutines.
	for _, r := range leaving {
		close(r.tasks)
		<-r.exited
	}
}

func (p *RunnerPool) removeLocked(leaves func(waiting) bool) (leaving []*runner) {
	for _, w := range p.mu.idle {
		if leaves(w) {
			leaving = append(leaving, w.runner)
		}
	}
	p.mu.idle = slices.DeleteFunc(p.mu.idle, leaves)

	if len(p.mu.idle) == 0 && p.mu.timer != nil {
		p.mu.timer.Stop()
		p.mu.idle, p.mu.timer = nil, nil
	}
	return leaving
}
