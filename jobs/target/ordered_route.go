package target

import "time"

// Switching between Sidekiq's two lanes waits for the jobs in flight, and syncs the journal. The
// script lane can also push jobs without a due time, but only half as fast as the list lane. Staying
// in the script lane pays off until that slowdown equals the cost of two switches, which is after
// about 16,000 such jobs with a round trip of 20 ms.
const (
	stayPerMillisecond = 800
	minStay            = 1000
)

// dueRouter chooses the lane for each Sidekiq job. Jobs with a due time always use the script lane.
// After a single series of them, other jobs return to the list lane. If a second series follows
// soon, all jobs use the script lane until due times become rare again. The zero value is ready to
// use.
type dueRouter struct {
	sawDue  bool
	plain   int  // consecutive jobs without a due time
	staying bool // jobs without a due time also use the script lane
}

// byScript reports whether the next job uses the script lane. due says whether the job has a due
// time, and link is the round-trip time to the server.
func (r *dueRouter) byScript(due bool, link time.Duration) bool {
	recent := r.sawDue && r.plain < max(minStay, int(stayPerMillisecond*link/time.Millisecond))
	if !due {
		r.plain++
		r.staying = r.staying && recent
		return r.staying
	}
	if r.plain > 0 {
		r.staying = recent
	}
	r.sawDue, r.plain = true, 0
	return true
}
