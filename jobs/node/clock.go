package node

import "time"

// wallClock is the time that goes into the log. The chaos run replaces this file to skew it.
func wallClock() time.Time { return time.Now() }
