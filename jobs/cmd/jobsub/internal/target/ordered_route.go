package target

import "time"

// Switching between the two senders waits for the jobs in flight, and syncs the journal. The
// script lane can also add plain jobs, but only about half as fast as the list lane. Staying
// in the script lane pays off until that slowdown equals the cost of two switches, which is after
// about 16,000 such jobs with a round trip of 20 ms.
const (
	stayPerMillisecond = 800
	minStay            = 1000
)

// scriptRouter chooses the lane for each job. Those that need the script always use its lane. After a
// single series of them, plain jobs return to the other lane. If a second series follows soon, all
// jobs use the script lane until such jobs become rare again. The zero value is ready to use.
type scriptRouter struct {
	sawScript bool
	plain     int  // consecutive plain jobs
	staying   bool // plain jobs also use the script lane
}

// byScript reports whether the next job uses the script lane. link is the round-trip time to the server.
func (r *scriptRouter) byScript(needsScript bool, link time.Duration) bool {
	recent := r.sawScript && r.plain < max(minStay, int(stayPerMillisecond*link/time.Millisecond))
	if !needsScript {
		r.plain++
		r.staying = r.staying && recent
		return r.staying
	}

	if r.plain > 0 {
		r.staying = recent
	}
	r.sawScript, r.plain = true, 0
	return true
}

// takesScript reports whether the next job uses the script lane.
func (q *ordered) takesScript(needsScript bool) bool {
	return q.router.byScript(needsScript, q.own.budget.Link())
}
