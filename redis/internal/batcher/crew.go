package batcher

import (
	"slices"
	"sync"
	"time"
)

// trimEvery is how often a Crew dismisses the runners that it has not needed since the last time.
const trimEvery = 100 * time.Millisecond

// Crew keeps the goroutines that have sent a batch, for the next batch of any of its queues. A new goroutine
// has to grow its stack, which is much of the cost of a small batch. The zero value is ready for use.
type Crew struct {
	mu struct {
		sync.Mutex             // taken inside the lock of a queue
		idle       []waiting   // the last one gets the next task
		timer      *time.Timer // nil while idle is empty, except that take leaves it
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
	tasks  chan task // gets a task for each wait in a Crew, or is closed
	exited chan struct{}
}

func newRunner() *runner { return &runner{make(chan task, 1), make(chan struct{})} }

// start gives t to the runner that became idle last, or to a new one.
func (c *Crew) start(t task) {
	if r := c.take(); r != nil {
		r.tasks <- t
	} else {
		go newRunner().work(t)
	}
}

func (c *Crew) take() *runner {
	c.mu.Lock()
	defer c.mu.Unlock()
	last := len(c.mu.idle) - 1
	if last < 0 {
		return nil
	}

	r := c.mu.idle[last].runner
	c.mu.idle = slices.Delete(c.mu.idle, last, last+1)
	return r
}

// keep lets r, which has worked for q, wait for a task for up to twice trimEvery.
func (c *Crew) keep(r *runner, q *Queue) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.mu.idle = append(c.mu.idle, waiting{r, q, c.mu.timer == nil})
	if c.mu.timer == nil {
		c.mu.timer = time.AfterFunc(trimEvery, c.trim)
	}
}

func (c *Crew) trim() {
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, r := range c.removeLocked(func(w waiting) bool { return w.unused }) {
		close(r.tasks)
	}
	for i := range c.mu.idle {
		c.mu.idle[i].unused = true
	}
	if c.mu.timer != nil {
		c.mu.timer.Reset(trimEvery)
	}
}

// Dismiss ends the idle runners whose last task was for q, or all if q is nil. It awaits their exit, which
// runs no user code.
func (c *Crew) Dismiss(q *Queue) {
	c.mu.Lock()
	leaving := c.removeLocked(func(w waiting) bool { return q == nil || w.last == q })
	c.mu.Unlock()

	// One at a time, each runs in the caller's place. Woken together, they would wait behind all busy goroutines.
	for _, r := range leaving {
		close(r.tasks)
		<-r.exited
	}
}

func (c *Crew) removeLocked(leaves func(waiting) bool) (leaving []*runner) {
	for _, w := range c.mu.idle {
		if leaves(w) {
			leaving = append(leaving, w.runner)
		}
	}
	c.mu.idle = slices.DeleteFunc(c.mu.idle, leaves)

	if len(c.mu.idle) == 0 && c.mu.timer != nil {
		c.mu.timer.Stop()
		c.mu.idle, c.mu.timer = nil, nil
	}
	return leaving
}
