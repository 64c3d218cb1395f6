package queue

import "sort"

// relocateStep is how many jobs one call of Relocate visits.
const relocateStep = 4096

// Relocate updates the State after its [Storage] has moved values, replacing each location with the
// result of move. One call handles a batch of the jobs whose index is greater than after. The
// result is the value to pass as after in the next call, or 0 when no jobs remain. Locations are
// local to a replica, so relocation is not part of the log.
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
