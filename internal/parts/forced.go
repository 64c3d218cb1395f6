package parts

import "strconv"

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

// untimed makes every successful batch count as fast. A test sets it to make growth independent of
// the machine's speed.
var untimed bool

// SetUntimed sets that for this process. No run may be in progress.
func SetUntimed(on bool) { untimed = on }
