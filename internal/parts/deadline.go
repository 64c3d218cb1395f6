package parts

import (
	"sync"
	"time"
)

// Deadline is the timer of one attempt to send a batch in parts. Progress renews it. It is safe for
// concurrent use.
type Deadline struct {
	timeout time.Duration

	mu struct {
		sync.Mutex
		timer    *time.Timer
		position uint64
		renewed  time.Time
	}
}

// StartDeadline calls expire after the time left, or timeout after the last progress. position is
// the highest lane position that the batch has seen in earlier attempts.
func StartDeadline(position uint64, left, timeout time.Duration, expire func()) *Deadline {
	d := &Deadline{timeout: timeout}
	d.mu.position = position
	d.mu.timer = time.AfterFunc(left, expire)
	return d
}

// Reached records that the lane is at position or beyond it. A new highest position is progress,
// unless d has expired or was stopped.
func (d *Deadline) Reached(position uint64) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if position <= d.mu.position {
		return
	}
	running := d.mu.timer.Stop()
	if running {
		d.mu.position = position
		d.mu.renewed = time.Now()
		d.mu.timer.Reset(d.timeout)
	}
}

// Stop stops the timer. It returns the highest position, and the time of the last progress, which is
// zero if there was none.
func (d *Deadline) Stop() (position uint64, renewed time.Time) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.mu.timer.Stop()
	return d.mu.position, d.mu.renewed
}
