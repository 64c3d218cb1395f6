package parts

import (
	"strconv"
	"time"
)

// forced is the least number of parts in a full batch, even after a fault. Fault tests set it, because
// their inputs would otherwise fit into one part. It is text so that the linker can set it for a test's
// build of jobsub, and is empty in any other build.
var forced string

// Force sets that number for this process. No run may be in progress.
func Force(parts int) { forced = strconv.Itoa(parts) }

// Forced returns that number, which is 1 outside tests.
func Forced() int {
	n, _ := strconv.Atoi(forced)
	return max(n, 1)
}

// forcedTime, if not 0, replaces the time that each successful batch took. A test sets it to make
// growth independent of the machine's speed.
var forcedTime time.Duration

// ForceTime sets that time for this process. No run may be in progress.
func ForceTime(took time.Duration) { forcedTime = took }
