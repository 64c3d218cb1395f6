package target

import "time"

// A change between Sidekiq's two lanes waits for the jobs in flight, and syncs the journal. The script's
// lane can also push the jobs without a due time, but only half as fast as the list's. It is worth staying
// there for as many such jobs as cost the time of two changes: about 16,000 with a round trip of 20 ms.
const (
	stayPerMillisecond = 800
	minStay            = 1000
)

// dueRouter chooses the lane for each job of Sidekiq. A single stretch of due jobs leaves the other jobs
// in the list's lane. If another stretch follows soon, all jobs take the script's lane until due jobs
// have become rare again. The zero value is the router before the first job.
type dueRouter struct {
	sawDue  bool
	plain   int  // consecutive jobs without a due time
	staying bool // such jobs take the script's lane
}

// byScript reports whether the next job takes the script's lane. link is the round trip to the server.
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
