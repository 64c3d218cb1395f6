package queue

import (
	"cmp"
	"math"
	"slices"
	"sort"
	"sync"
)

// captureStep is how many jobs a capture copies while it holds the State.
const captureStep = 2048

// capture is a Snapshot that is taken in steps while the State changes. It copies the jobs in the
// order of their indexes. A job that changes before its turn is copied at that moment.
type capture struct {
	*Snapshot
	done    uint64            // the jobs up to this index are in blocks
	early   map[uint64][]byte // rows, by index
	indexes indexSet          // the keys of early
}

// captures are those in progress. The lock orders readers of the State; a writer has no need of it.
type captures struct {
	sync.Mutex
	all []*capture
}

// BeginSnapshot is [State.Snapshot] for a reader that must not hold up writes for long. The caller
// releases its lock on the State and then must call finish, which takes it again for each step, by
// way of view. The result is the State as it was at BeginSnapshot.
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
		at := cmp.Or(c.indexes.next(c.done), math.MaxUint64) // that job may have left the table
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
		if c.done = at; len(rest) > 0 && rest[0].index == at {
			rest = rest[1:]
		}
	}
}

// willChange must precede any change to an existing job, which may be nil. It returns the job.
func (s *State) willChange(j *job) *job {
	for _, c := range s.captures.all {
		if j != nil && c.done < j.index && j.index <= c.last && c.early[j.index] == nil {
			c.early[j.index] = c.appendRow(nil, j)
			c.indexes.add(j.index)
		}
	}
	return j
}

// updateTimers lets change modify every job that has a timer.
func (s *State) updateTimers(change func(*job)) {
	s.timers.update(func(j *job) { change(s.willChange(j)) })
}
