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
		idle       []runner    // the last one gets the next task
		unused     int         // how many of the first have had no task since the timer was set
		timer      *time.Timer // nil unless it is set
	}
}

// task is a batch, and the index of the worker that sends it. The zero value is no task.
type task struct {
	worker int
	batch  *Batch
}

// runner is a goroutine that sends batches. Its channel gets a task for each wait in Crew.mu.idle, or is closed.
type runner chan task

func newRunner() runner { return make(runner, 1) }

// start gives t to the runner that became idle last, or to a new one.
func (c *Crew) start(t task) {
	if r := c.take(); r != nil {
		r <- t
	} else {
		go newRunner().work(t)
	}
}

func (c *Crew) take() runner {
	c.mu.Lock()
	defer c.mu.Unlock()
	last := len(c.mu.idle) - 1
	if last < 0 {
		return nil
	}

	r := c.mu.idle[last]
	c.mu.idle, c.mu.unused = c.mu.idle[:last], min(c.mu.unused, last)
	return r
}

// keep lets r wait for a task, for up to twice trimEvery.
func (c *Crew) keep(r runner) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.mu.idle = append(c.mu.idle, r)
	if c.mu.timer == nil {
		c.mu.unused, c.mu.timer = len(c.mu.idle), time.AfterFunc(trimEvery, c.trim)
	}
}

func (c *Crew) trim() {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.dismissLocked(c.mu.unused)
	if len(c.mu.idle) == 0 {
		c.mu.idle, c.mu.timer = nil, nil
	} else {
		c.mu.timer.Reset(trimEvery)
	}
}

// Dismiss makes the idle runners exit.
func (c *Crew) Dismiss() {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.dismissLocked(len(c.mu.idle))
	if c.mu.timer != nil && c.mu.timer.Stop() {
		c.mu.timer = nil
	}
}

// dismissLocked makes the n runners exit that have been idle for longest.
func (c *Crew) dismissLocked(n int) {
	for _, r := range c.mu.idle[:n] {
		close(r)
	}
	c.mu.idle = slices.Delete(c.mu.idle, 0, n)
	c.mu.unused = len(c.mu.idle)
}
