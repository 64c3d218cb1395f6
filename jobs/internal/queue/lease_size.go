package queue

import (
	"github.com/fdengine/fullduplex/jobs/internal/room"
	"github.com/fdengine/fullduplex/jobs/wire"
)

const (
	maxInspected = 4096      // most jobs of one queue that LeaseBound visits
	smallLease   = 128 << 10 // bytes up to which LeaseBound does not refine its result
)

// LeaseBound describes the largest reply that a LEASE can get from the jobs that are ready.
type LeaseBound struct {
	Jobs    int // 0 if the reply would be empty
	Bytes   int
	Largest int // bytes of one job
}

// LeaseSize estimates the size of the reply to q in bytes, or returns 0 if it would be empty.
func (s *State) LeaseSize(q wire.LeaseNext) (size int) { return s.LeaseBound(q, 0).Bytes }

// LeaseBound bounds the reply to q, provided that other requests lease at most ahead jobs of each
// queue first, and that no further job becomes ready.
func (s *State) LeaseBound(q wire.LeaseNext, ahead int) (b LeaseBound) {
	add := func(jobs, size int) {
		b = LeaseBound{b.Jobs + jobs, b.Bytes + jobs*size, max(b.Largest, size)}
	}
	if earlier := s.grants[q.ID]; earlier != nil {
		for _, j := range earlier.jobs {
			add(1, j.replySize())
		}
		return b
	}
	for _, name := range append([]string{q.Queue}, q.Queues...) {
		from := s.readyQueue(name)
		if from == nil {
			continue
		}
		reach := min(ahead+q.Count, from.ready.len())
		small := min(q.Count, reach)*(from.largest+len(q.Worker)) <= smallLease/(1+len(q.Queues))
		if small || reach > maxInspected {
			add(reach, from.largest+len(q.Worker))
			continue
		}
		from.ready.visitFirst(reach, func(j *job) { add(1, j.replySize()+len(q.Worker)) })
	}
	b.Jobs = min(b.Jobs, q.Count)
	b.Bytes = min(b.Bytes, b.Jobs*b.Largest, maxLeased+b.Largest)
	return b
}

// LimitReplies sets a function that returns the largest reply that the LEASE with a request id
// accepts, or 0 for any. In place of a larger reply the request gets the error LARGE, and a repeat
// gets its jobs. The limit does not affect the replicated state.
func (s *State) LimitReplies(limit func(id string) int) { s.replyLimit = limit }

// answerLease applies q and appends its reply. It loads no payload for a reply above the limit.
func (s *State) answerLease(dst []byte, q wire.LeaseNext) []byte {
	leased := s.lease(q)
	if s.replyLimit != nil && !s.entry.quiet && q.Finish == nil && s.Granted(q.ID) {
		if limit := s.replyLimit(q.ID); limit > 0 && s.LeaseSize(q) > limit {
			return wire.AppendError(dst, room.Refuse(s.LeaseSize(q)))
		}
	}
	return s.appendLeased(dst, leased)
}

// replySize bounds the bytes of a job in the reply to a LEASE.
func (j *job) replySize() int { return j.recordSize() + j.size(payload) + j.size(output) }

// Leasable returns how many jobs of a queue could be leased now, within its limits.
func (s *State) Leasable(name string) int {
	q := s.readyQueue(name)
	if q == nil {
		return 0
	}
	n, l := q.ready.len(), s.limits[name]
	if l != nil && l.Running > 0 {
		n = min(n, l.Running-q.Running)
	}
	if l != nil && l.Rate > 0 {
		n = min(n, 1+int(min(s.now-l.startsAt(), rateBurst)*nanosPerMilli/l.interval()))
	}
	return n
}
