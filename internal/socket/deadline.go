package socket

import "time"

// maxSlack caps how late a timeout may fire. Below the cap, the slack is 1/16 of the timeout.
const maxSlack = 10 * time.Millisecond

// Deadline remembers the read or write deadline of a connection, so that calls in quick succession
// need not move it. Moving a deadline changes a timer of the runtime, which may wake another thread.
//
// The zero value represents a connection without a deadline. Each method takes the connection's
// SetReadDeadline or SetWriteDeadline as its parameter set. If set fails, close the connection.
type Deadline struct{ at time.Time }

// Ensure keeps the deadline at timeout from now, or slightly later. All calls must pass the same
// timeout, which must be positive.
func (d *Deadline) Ensure(set func(time.Time) error, timeout time.Duration) error {
	if time.Until(d.at) >= timeout {
		return nil
	}
	d.at = time.Now().Add(timeout).Add(min(timeout/16, maxSlack))
	return set(d.at)
}

// Clear removes the deadline.
func (d *Deadline) Clear(set func(time.Time) error) error {
	if d.at.IsZero() {
		return nil
	}
	d.at = time.Time{}
	return set(d.at)
}
