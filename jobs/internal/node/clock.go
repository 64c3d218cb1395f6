package node

import "time"

// wallClock returns the time that is written to the log. The chaos test replaces this file to skew
// the clock.
func wallClock() time.Time { return time.Now() }
