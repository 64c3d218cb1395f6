package queue

import "sort"

// relocateStep is how many jobs one call of Relocate visits.
const relocateStep = 4096

// Relocate follows a [Storage] that has copied values: it replaces each location by the result of
// move. It covers some of the jobs above the index after, and returns after for the next call, or 0
// at the end. Locations are local to a replica, so this is not part of the log.
func (s *State) Relocate(after uint64, move func(Ref) Ref) (next uint64) {
	rest := s.jobs[sort.Search(len(s.jobs), func(i int) bool { return s.jobs[i].index > after }):]
	if len(rest) > relocateStep {
		rest, next = rest[:relocateStep], rest[relocateStep-1].index
	}
	for _, j := range rest {
		for which := range j.values() {
			if ref := j.ref(which); ref.Segment != 0 {
				j.setRef(which, move(ref))
			}
		}
	}
	return next
}
