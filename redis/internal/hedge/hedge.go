// Package hedge starts a second attempt for slow calls. All calls share one timer, and a call that
// finishes in time costs no goroutine or allocation.
package hedge

import (
	"sync"
	"time"
)

// Call is the part of a pending call that a Timer uses. It can be used again after Timer.Stop.
type Call struct {
	// Start makes the second attempt, on a goroutine of its own.
	Start func(a *Attempt)

	// The Timer's lock guards the fields below.
	due        time.Time
	prev, next *Call
	attempt    *Attempt // nil until the second attempt starts
}

// Attempt is a second attempt that has started.
type Attempt struct {
	Returned chan struct{} // closed by Timer.Stop when the first attempt has finished
	Done     chan struct{} // closed when Call.Start has returned
}

// tick is the minimum time between two scans of the pending calls.
const tick = 2 * time.Millisecond

// Timer watches pending calls. The zero value is ready for use by any number of goroutines.
type Timer struct {
	mu struct {
		sync.Mutex
		head  *Call
		timer *time.Timer
		at    time.Time // when timer fires; zero if it is stopped
	}
}

// Watch runs c.Start at due, unless Stop is called first.
func (t *Timer) Watch(c *Call, due time.Time) {
	t.mu.Lock()
	defer t.mu.Unlock()
	c.due, c.next = due, t.mu.head
	if c.next != nil {
		c.next.prev = c
	}
	t.mu.head = c
	t.fireByLocked(due)
}

// Stop cancels a Watch. It returns the second attempt if that has started, and otherwise nil. c
// must not be reused before the attempt is done.
func (t *Timer) Stop(c *Call) *Attempt {
	t.mu.Lock()
	defer t.mu.Unlock()
	a := c.attempt
	c.attempt = nil
	if a == nil {
		t.unlinkLocked(c)
	} else {
		close(a.Returned)
	}
	return a
}

func (t *Timer) unlinkLocked(c *Call) {
	if c.next != nil {
		c.next.prev = c.prev
	}
	if c.prev != nil {
		c.prev.next = c.next
	} else {
		t.mu.head = c.next
	}
	c.prev, c.next = nil, nil
}

func (t *Timer) fireByLocked(at time.Time) {
	switch {
	case !t.mu.at.IsZero() && !at.Before(t.mu.at):
		return
	case t.mu.timer == nil:
		t.mu.timer = time.AfterFunc(time.Until(at), t.fire)
	default:
		t.mu.timer.Reset(time.Until(at))
	}
	t.mu.at = at
}

// fire starts the attempts that are due.
func (t *Timer) fire() {
	t.mu.Lock()
	defer t.mu.Unlock()
	now := time.Now()
	t.mu.at = time.Time{}
	for next := t.mu.head; next != nil; {
		c := next
		next = c.next
		if c.due.After(now) {
			t.fireByLocked(now.Add(max(c.due.Sub(now), tick)))
			continue
		}
		t.unlinkLocked(c)
		a := &Attempt{Returned: make(chan struct{}), Done: make(chan struct{})}
		c.attempt = a
		go func() {
			defer close(a.Done)
			c.Start(a)
		}()
	}
}
