// Package fairshare divides the slots of one worker among the queues of a set. It knows how many slots each
// queue holds and how long its jobs take. It does no I/O and reads no clock, and its caller guards it.
package fairshare

import (
	"container/heap"
	"slices"
	"time"
)

// Scheduler gives free slots to the queues that wait for them. A queue gets some for a turn, in which it
// takes up to that many jobs. These are all its rules:
//
//  1. Order. Queues share the slots by time. The next turn goes to the queue that has used the least slot time,
//     as in start-time fair queueing. So a queue with short jobs gets many turns for each one of a queue with long
//     jobs. A queue that was idle begins one job's time ahead of those that are busy, and can save up no more.
//  2. Half. A queue takes a slot only while it holds fewer than are free, so a hung one leaves some to the
//     others. Options.PerQueue replaces this rule.
//  3. Only queue. A set's only queue may take all slots. If it keeps them for [SoleWait] without ending a job, the
//     others share one spare slot.
//  4. Timeouts. The queues whose last job has timed out share half of the slots, so that many of them leave
//     some too. After a single timeout, a queue is the next of them, so a stray one does not put it behind all that hang.
//  5. Batches. A queue whose jobs are short takes several in a turn, since they cost less than their round
//     trip. A queue that has had no job is taken to be like the last one, and one without a known backlog to have as
//     many jobs. Free slots wait for up to [GatherWait] for further ones.
//  6. Outcomes. A slot is free once its handler has ended. Further outcomes than slots that wait to be stored take
//     a slot each. Those that are stuck count only against their own queue.
type Scheduler[T any] struct {
	Options
	// Only says that the set has one queue.
	Only bool
	// RoundTrip is how long a turn holds a slot before its job starts.
	RoundTrip time.Duration

	total counts
	busy  int           // the queues that wait for slots, or hold some
	clock time.Duration // the slot time that each busy queue could have used by now
	joins uint64        // breaks ties in the order of arrival

	line, lateLine line[T]     // the queues that wait, by whether their last job has timed out
	capped         []*Queue[T] // those that wait, and have their share
	uncapAt        int         // the free slots with which one of those has less

	sole      *Queue[T] // the queue that holds all slots, or nil
	soleSince time.Time

	short       bool      // the last job was
	yield       int       // the jobs to expect of a queue that is not known to have a backlog
	gatherUntil time.Time // zero unless free slots have begun to wait
}

// Options are the limits of a worker.
type Options struct {
	Parallel int
	PerQueue int // 0 = the rule of the half
}

const (
	// SoleWait is how long a set's only queue may keep all slots from new queues.
	SoleWait = 3 * time.Second
	// ShortJob is the time that a short job stays below.
	ShortJob = time.Millisecond
	// GatherWait is how long free slots wait for others, to make a batch.
	GatherWait = 2 * time.Millisecond

	// A job counts for at least ShortJob. It counts for at most mostCost, so that one which has hung does not hold back
	// its queue for as long again.
	mostCost = time.Minute
	// maxBatch limits the slots that wait for each other.
	maxBatch = 32
)

// Join lets a queue wait for a turn. It does nothing if the queue waits already, and must not be called during
// its turn.
func (s *Scheduler[T]) Join(q *Queue[T]) {
	if q.Waits() {
		return
	}

	q.used = max(q.used, s.clock)
	s.joins++
	q.joined = s.joins
	s.change(q, func() { s.lineUp(q) })
}

// Leave ends a queue's wait, if it waits.
func (s *Scheduler[T]) Leave(q *Queue[T]) { s.change(q, func() { s.remove(q) }) }

// Next begins a turn, and returns its queue. It returns nil if no queue may have one now. gathers then says
// that one may after [GatherWait], even if nothing else happens.
func (s *Scheduler[T]) Next(now time.Time) (_ *Queue[T], gathers bool) {
	free := s.Free(now)
	if free <= 0 {
		s.gatherUntil = time.Time{}
		return nil, false
	}
	if len(s.capped) > 0 && free >= s.uncapAt {
		s.uncap(free)
	}

	for q := s.first(); q != nil; q = s.first() {
		allowed := s.allowance(q, free)
		if allowed <= 0 {
			s.cap(q)
			continue
		}

		batch := s.batch(q)
		if free >= min(2*batch-1, s.largestBatch()) { // it may take half of them
			s.gatherUntil = time.Time{}
		} else if s.gathers(now) {
			return nil, true
		}

		slots := min(allowed, max(free/s.eligible(), batch))
		if s.isLate(q) {
			slots = min(slots, s.lateRoom())
		}
		if !q.excused {
			s.clock = max(s.clock, q.used-s.cost(q.estimate)) // no other queue has wanted that time
		}
		s.change(q, func() {
			s.remove(q)
			q.granted = slots
		})
		return q, false
	}
	return nil, false
}

// batch returns the least slots that a turn should have.
func (s *Scheduler[T]) batch(q *Queue[T]) int {
	most := s.largestBatch()
	switch {
	case q.handled && q.estimate >= ShortJob, !q.handled && !s.short:
		return 1
	case q.backlog:
		return most
	}
	return min(max(s.yield, 1), most)
}

func (s *Scheduler[T]) largestBatch() int { return min(max(s.Parallel/2, 1), maxBatch) }

func (s *Scheduler[T]) gathers(now time.Time) bool {
	if s.gatherUntil.IsZero() {
		s.gatherUntil = now.Add(GatherWait)
	}
	return now.Before(s.gatherUntil)
}

// Begin ends a queue's turn, in which it has taken some jobs, and left further ones if backlog is set. It returns
// how many of them start, and what each is charged for now. The others count as ended. That happens only after
// [Scheduler.Revoke].
func (s *Scheduler[T]) Begin(q *Queue[T], jobs int, backlog bool, now time.Time) (started int, charged time.Duration) {
	if !q.backlog && backlog {
		s.yield = max(s.yield, 2*jobs)
	} else if !q.backlog {
		s.yield = jobs
	}
	q.backlog = backlog

	started = max(min(jobs, s.capacity(now)-s.total.running), 0)
	charged = s.cost(q.estimate)
	q.used += time.Duration(started) * charged
	if started > 0 {
		q.excused = false
	}
	s.change(q, func() {
		q.granted = 0
		q.running += started
		q.storing += jobs - started
	})

	if started > 0 && q.running == s.Parallel && s.Parallel > 1 && s.PerQueue == 0 {
		s.sole = q
		s.soleSince = now
	}
	return started, charged
}

// Revoke frees the slots of a turn whose server does not answer.
func (s *Scheduler[T]) Revoke(q *Queue[T]) { s.change(q, func() { q.granted = 0 }) }

// Run is a job whose handler has ended.
type Run struct {
	Charged, Took time.Duration
	Handled       bool // false if the handler was not called, so the job says nothing about its queue
	TimedOut      bool
}

// End frees a job's slot. Its outcome waits to be stored.
func (s *Scheduler[T]) End(q *Queue[T], r Run) {
	cost := s.cost(r.Took)
	// New queues alone would never move the clock. At half the pace of a fair share, it overtakes no queue that waits.
	s.clock += cost / time.Duration(2*max(s.busy, 1))
	if s.sole == q {
		s.sole = nil
	}

	s.change(q, func() {
		waits := q.Waits()
		s.remove(q)
		q.used += cost - r.Charged
		q.running--
		q.storing++
		if r.Handled {
			q.estimate = r.Took
			q.handled = true
			s.short = r.Took < ShortJob
			q.excused = r.TimedOut && !q.late
			q.late = r.TimedOut
		}
		if waits {
			s.lineUp(q)
		}
	})
}

// Stored records that some of a queue's outcomes are stored, or given up. stuck says that the others cannot be
// stored for now.
func (s *Scheduler[T]) Stored(q *Queue[T], outcomes int, stuck bool) {
	s.change(q, func() {
		if q.place == isCapped && q.stuck {
			s.remove(q)
			s.lineUp(q)
		}
		q.storing -= outcomes
		q.stuck = stuck
	})
}

// Free returns the number of free slots, which can be negative.
func (s *Scheduler[T]) Free(now time.Time) int {
	return s.capacity(now) - s.total.granted - s.total.running - max(s.total.storing-s.Parallel, 0)
}

// Waiting returns the number of queues that wait for a turn.
func (s *Scheduler[T]) Waiting() int { return len(s.line) + len(s.lateLine) + len(s.capped) }

func (s *Scheduler[T]) capacity(now time.Time) int {
	if s.sole != nil && now.Sub(s.soleSince) >= SoleWait {
		return s.Parallel + 1
	}
	return s.Parallel
}

func (s *Scheduler[T]) cost(took time.Duration) time.Duration {
	return min(max(took+s.RoundTrip, ShortJob), mostCost)
}

// allowance returns how many of the free slots a queue may take.
func (s *Scheduler[T]) allowance(q *Queue[T], free int) int {
	switch {
	case s.PerQueue > 0:
		return min(free, s.PerQueue-q.held())
	case s.Only:
		return min(free, s.Parallel-q.held())
	}

	lead := free - q.held()
	return lead - lead/2
}

func (s *Scheduler[T]) isLate(q *Queue[T]) bool { return q.late && !s.Only }

// lateRoom returns how many slots the queues that have timed out may take.
func (s *Scheduler[T]) lateRoom() int {
	if s.Only {
		return s.Parallel
	}
	return s.Parallel - s.Parallel/2 - s.total.late
}

// eligible returns the number of waiting queues among which the free slots are divided.
func (s *Scheduler[T]) eligible() int {
	if s.lateRoom() > 0 {
		return len(s.line) + len(s.lateLine)
	}
	return len(s.line)
}

// first returns the queue that is next in line, or nil.
func (s *Scheduler[T]) first() *Queue[T] {
	var first *Queue[T]
	if len(s.line) > 0 {
		first = s.line[0]
	}
	if len(s.lateLine) > 0 && s.lateRoom() > 0 && (first == nil || s.lateLine[0].used < first.used) {
		first = s.lateLine[0]
	}
	return first
}

// cap sets a queue aside until one of its jobs ends, or more slots are free than it holds.
func (s *Scheduler[T]) cap(q *Queue[T]) {
	s.remove(q)
	need := q.held() + 1
	if s.PerQueue > 0 {
		need = s.Parallel
	}
	if len(s.capped) == 0 || need < s.uncapAt {
		s.uncapAt = need
	}
	q.place = isCapped
	s.capped = append(s.capped, q)
}

// uncap returns the queues that may take a slot to the line.
func (s *Scheduler[T]) uncap(free int) {
	s.uncapAt = s.Parallel
	s.capped = slices.DeleteFunc(s.capped, func(q *Queue[T]) bool {
		if s.allowance(q, free) > 0 {
			s.lineUp(q)
			return true
		}
		if s.PerQueue == 0 {
			s.uncapAt = min(s.uncapAt, q.held()+1)
		}
		return false
	})
}

func (s *Scheduler[T]) lineOf(q *Queue[T]) *line[T] {
	if q.late {
		return &s.lateLine
	}
	return &s.line
}

func (s *Scheduler[T]) lineUp(q *Queue[T]) {
	q.place = inLine
	heap.Push(s.lineOf(q), q)
}

func (s *Scheduler[T]) remove(q *Queue[T]) {
	switch q.place {
	case inLine:
		heap.Remove(s.lineOf(q), q.index)
	case isCapped:
		i := slices.Index(s.capped, q)
		s.capped = slices.Delete(s.capped, i, i+1)
	}
	q.place = nowhere
}

// change applies f to a queue, and keeps the totals.
func (s *Scheduler[T]) change(q *Queue[T], f func()) {
	s.count(q, -1)
	f()
	s.count(q, 1)
}

func (s *Scheduler[T]) count(q *Queue[T], sign int) {
	s.total.granted += sign * q.granted
	s.total.running += sign * q.running
	if !q.stuck {
		s.total.storing += sign * q.storing
	}
	if q.late {
		s.total.late += sign * (q.granted + q.running)
	}
	if q.isBusy() {
		s.busy += sign
	}
}

// counts are sums over all queues.
type counts struct {
	granted, running int
	storing          int // without those that are stuck
	late             int // the slots of the queues that have timed out
}
