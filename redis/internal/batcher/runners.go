package batcher

import (
	"container/ring"
	"iter"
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
		idle       runnerList  // the first one gets the next task
		timer      *time.Timer // calls trim; not nil while a runner is idle
	}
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

	// An idle runner is in its pool's list, and in that of its last task's queue. The pool's lock guards these fields.
	inPool, inQueue ring.Ring
	unused          bool // it has had no task since the pool's timer was set
}

func newRunner() *runner {
	r := &runner{tasks: make(chan task, 1), exited: make(chan struct{})}
	r.inPool.Value, r.inQueue.Value = r, r
	return r
}

// runnerList holds idle runners, the most recent first. Adding and removing one takes constant time and no memory.
type runnerList struct{ head ring.Ring }

// first returns nil if l is empty.
func (l *runnerList) first() *runner {
	r, _ := l.head.Next().Value.(*runner)
	return r
}

// all allows the loop to remove the current runner.
func (l *runnerList) all() iter.Seq[*runner] {
	return func(yield func(*runner) bool) {
		for next := l.head.Next(); next != &l.head; {
			r := next.Value.(*runner)
			next = next.Next()
			if !yield(r) {
				return
			}
		}
	}
}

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
	r := p.mu.idle.first()
	if r != nil {
		p.removeLocked(r)
	}
	return r
}

// keep lets r, which has worked for q, wait for a task for up to twice trimEvery.
func (p *RunnerPool) keep(r *runner, q *Queue) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.mu.idle.head.Link(&r.inPool)
	q.idle.head.Link(&r.inQueue)
	r.unused = p.mu.timer == nil
	if p.mu.timer == nil {
		p.mu.timer = time.AfterFunc(trimEvery, p.trim)
	}
}

func (p *RunnerPool) trim() {
	p.mu.Lock()
	defer p.mu.Unlock()
	for r := range p.mu.idle.all() {
		if r.unused {
			p.removeLocked(r)
			close(r.tasks)
		}
		r.unused = true
	}

	p.stopIfEmptyLocked()
	if p.mu.timer != nil {
		p.mu.timer.Reset(trimEvery)
	}
}

// Dismiss ends all idle runners. It awaits their exit, which runs no user code.
func (p *RunnerPool) Dismiss() { p.dismiss(&p.mu.idle) }

// dismiss is Dismiss for the runners in l.
func (p *RunnerPool) dismiss(l *runnerList) {
	var leaving []*runner
	p.mu.Lock()
	for r := range l.all() {
		p.removeLocked(r)
		leaving = append(leaving, r)
	}
	p.stopIfEmptyLocked()
	p.mu.Unlock()

	// One at a time, each runs in the caller's place. Woken together, they would wait behind all busy goroutines.
	for _, r := range leaving {
		close(r.tasks)
		<-r.exited
	}
}

func (p *RunnerPool) removeLocked(r *runner) {
	r.inPool.Prev().Unlink(1)
	r.inQueue.Prev().Unlink(1)
}

func (p *RunnerPool) stopIfEmptyLocked() {
	if p.mu.timer != nil && p.mu.idle.first() == nil {
		p.mu.timer.Stop()
		p.mu.timer = nil
	}
}
