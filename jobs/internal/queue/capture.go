package queue

import (
	"cmp"
	"math"
	"slices"
	"sort"
	"sync"
)

// captureStep is the number of jobs that a capture copies each time it locks the State.
const captureStep = 2048

// capture is a Snapshot that is taken in steps while the State changes. It copies the jobs in index
// order. A job that is about to change before the capture reaches it is copied early.
type capture struct {
	*Snapshot
	done    uint64            // jobs up to this index have been copied into the snapshot's blocks
	early   map[uint64][]byte // rows of the jobs that were copied early, by job index
	indexes indexSet          // the keys of early
}

// captures lists the captures in progress. Its mutex serializes goroutines that share read access
// to the State. A writer has exclusive access and does not need it.
type captures struct {
	sync.Mutex
	all []*capture
}

// BeginSnapshot is an incremental [State.Snapshot] for callers that must not block writes for long.
// The caller releases its lock on the State and then must call finish. finish calls view once per
// step, and view must run the step with the lock held. The result is the State as it was at
// BeginSnapshot.
func (s *State) BeginSnapshot() (finish func(view func(step func())) *Snapshot) {
	queues, c := s.BeginQueues(), &capture{Snapshot: s.emptySnapshot(), early: map[uint64][]byte{}}
	s.captures.Lock()
	defer s.captures.Unlock()
	s.captures.all = append(s.captures.all, c)
	return func(view func(func())) *Snapshot {
		for c.done < math.MaxUint64 {
			view(func() { s.advance(c) })
		}
		c.queues = queues()
		return c.Snapshot
	}
}

func (s *State) advance(c *capture) {
	rest := s.jobs[sort.Search(len(s.jobs), func(i int) bool { return s.jobs[i].index > c.done }):]
	for range captureStep {
		at := cmp.Or(c.indexes.next(c.done), math.MaxUint64) // include jobs that were copied early, which the State may have removed since
		if len(rest) > 0 {
			at = min(at, rest[0].index)
		}
		if at > c.last {
			c.done = math.MaxUint64
			s.captures.Lock()
			defer s.captures.Unlock()
			s.captures.all = slices.DeleteFunc(s.captures.all, func(other *capture) bool { return other == c })
			return
		}
		if row, changed := c.early[at]; changed {
			block := c.block()
			*block = append(*block, row...)
			delete(c.early, at)
		} else {
			c.add(rest[0])
		}
		c.done = at
		if len(rest) > 0 && rest[0].index == at {
			rest = rest[1:]
		}
	}
}

// willChange copies j for the captures in progress that have not reached it, and returns j. It must
// be called before any change to an existing job. j may be nil.
func (s *State) willChange(j *job) *job {
	for _, c := range s.captures.all {
		if j != nil && c.done < j.index && j.index <= c.last && c.early[j.index] == nil {
			c.early[j.index] = c.appendRow(nil, j)
			c.indexes.add(j.index)
		}
	}
	return j
}

// updateTimers calls change for every job in a list of timers, and sorts it again.
func (s *State) updateTimers(kind listKind, change func(*job)) {
	s.timersOf(kind).update(func(j *job) { change(s.willChange(j)) })
}
