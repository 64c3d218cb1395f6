package queue

import (
	"math"

	"github.com/fdengine/fullduplex/jobs/wire"
)

// limiter enforces the concurrency and rate limits of the queues. Rates are measured by the
// timestamps that the leader puts into log entries, so every replica grants the same leases without
// reading a clock.
type limiter struct {
	limits map[string]*limit // by queue

	// The remaining fields are derived from limits, and used only to wake workers.
	throttled map[string]bool // queues that are waiting for their rate limit
	refillAt  int64           // no throttled queue can start a job before this time
}

func newLimiter() limiter { return limiter{limits: map[string]*limit{}, throttled: map[string]bool{}} }

// limit is the limiter state of one queue. It spaces job starts evenly with the generic cell rate
// algorithm.
type limit struct {
	wire.QueueLimits
	next int64 // scheduled time of the next start, in Unix nanoseconds; 0 without a rate limit
}

const nanosPerMilli = 1_000_000

// interval returns the time between job starts in nanoseconds, or 0 without a rate limit.
func (l *limit) interval() int64 {
	if l.Rate == 0 {
		return 0
	}
	return int64(math.Ceil(1e9 / l.Rate))
}

// startsAt returns the earliest time, in Unix milliseconds, at which the rate allows a job to
// start.
func (l *limit) startsAt() int64 { return (l.next+nanosPerMilli-1)/nanosPerMilli - rateBurst }

func (s *State) setLimits(q wire.Limit) error {
	l := s.limits[q.Queue]
	switch {
	case q.QueueLimits == wire.QueueLimits{}:
		delete(s.limits, q.Queue)
	case l == nil && len(s.limits) >= maxLimited:
		return wire.Refuse(wire.Full, "%d queues have limits, which is the most", maxLimited)
	case l == nil:
		s.limits[q.Queue] = &limit{QueueLimits: q.QueueLimits}
	default:
		last := l.next - l.interval() // the new interval is measured from the latest start
		l.QueueLimits = q.QueueLimits
		if l.Rate == 0 || last <= 0 {
			l.next = 0
		} else {
			l.next = last + l.interval()
		}
	}
	s.noteThrottled(q.Queue)
	s.wakeWorkers(q.Queue)
	return nil
}

// Limits returns the limits of a queue, which need not exist.
func (s *State) Limits(queue string) wire.QueueLimits {
	if l := s.limits[queue]; l != nil {
		return l.QueueLimits
	}
	return wire.QueueLimits{}
}

// changeLimits applies q and appends the resulting limits to dst. A repeated request changes
// nothing and gets the current limits, which may differ from both the request and the first reply.
func (s *State) changeLimits(dst []byte, q wire.SetLimits) []byte {
	change := wire.Limit{Queue: q.Queue, QueueLimits: q.Over(s.Limits(q.Queue))}
	if err := wire.ReadOK(s.onceOK(nil, q.RequestID, func() error { return s.setLimits(change) })); err != nil {
		return wire.AppendError(dst, err)
	}
	return wire.AppendLimits(dst, s.Limits(q.Queue))
}

// hasSlot reports whether the queue may have another running job.
func (s *State) hasSlot(q *queue) bool {
	l := s.limits[q.Name]
	return l == nil || l.Running == 0 || q.Running < l.Running
}

func (s *State) withinLimits(q *queue) bool {
	l := s.limits[q.Name]
	return l == nil || s.hasSlot(q) && l.startsAt() <= s.now
}

// freeSlot is called after a run ends. It wakes the workers if the queue was at its limit of
// running jobs.
func (s *State) freeSlot(q *queue) {
	if l := s.limits[q.Name]; l != nil && q.Running == l.Running-1 {
		s.wakeWorkers(q.Name)
	}
}

// countStart charges a new lease to the queue's rate.
func (s *State) countStart(q *queue) {
	if l := s.limits[q.Name]; l != nil && l.Rate != 0 {
		l.next = max(l.next, s.now*nanosPerMilli) + l.interval()
		s.noteThrottled(q.Name)
	}
}

func (s *State) noteThrottled(name string) {
	l := s.limits[name]
	if l == nil || l.startsAt() <= s.now {
		delete(s.throttled, name)
		return
	}
	if len(s.throttled) == 0 || l.startsAt() < s.refillAt {
		s.refillAt = l.startsAt()
	}
	s.throttled[name] = true
}

func (s *State) refillDue(now int64) bool { return len(s.throttled) > 0 && s.refillAt <= now }

// setTime sets the State's clock to the time of a log entry, and wakes the throttled queues that
// may start jobs again. If the clock was set back, it shifts the rate schedules so that the queues
// do not stall.
func (s *State) setTime(now int64) {
	if gap := now - s.now; gap < 0 {
		s.refillAt += gap
		for _, l := range s.limits {
			l.next = max(0, l.next+gap*nanosPerMilli)
		}
	}
	s.now = now
	if !s.refillDue(now) {
		return
	}
	s.refillAt = math.MaxInt64
	for name := range s.throttled {
		s.noteThrottled(name)
		if !s.throttled[name] {
			s.wakeWorkers(name)
		}
	}
}
