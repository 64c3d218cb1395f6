package batcher

import (
	"cmp"
	"slices"
	"time"

	"github.com/fdengine/fullduplex/internal/goroutine"
	"github.com/fdengine/fullduplex/panics"
)

// A worker sends one batch per round trip, so on a slow link batches wait for a free worker. More
// workers remove that wait, but they also make batches smaller, which only adds to the load of a
// busy server.
//
// The queue therefore measures the excess of each round trip over the shortest recent one, as a
// sign of server load. It removes a worker if the excess is longer than that shortest round trip.
// Otherwise it adds one if a batch has waited for a worker for longer than the excess. Only
// successful batches are measured, so no worker is added while the server does not answer.

// scaleWindow is the minimum length of a window, the period over which the shortest round trip is
// measured. Each window starts with the minimum number of workers, so that the load from extra
// workers is not mistaken for a slower link.
const scaleWindow = 5 * time.Second

// scale is how many workers the queue has and wants. The queue's lock guards it.
type scale struct {
	wanted    int
	ready     int   // workers that are free or sending
	preparing int   // workers that are still in Sender.Prepare
	spare     []int // indexes of removed workers; the last one is reused first

	began time.Time // start of the current measurement window; see scaleWindow
	// Shortest round trip in the current and the previous measurement window; 0: none.
	shortest, before time.Duration
}

// measure records a round trip. It returns the shortest recent round trip, and by how much this one
// exceeds it.
func (s *scale) measure(roundTrip time.Duration, now time.Time, fewest int) (excess, shortest time.Duration) {
	if now.Sub(s.began) > scaleWindow {
		s.began = now
		s.before = s.shortest
		s.shortest = roundTrip
		s.wanted = fewest
	}
	s.shortest = min(s.shortest, roundTrip)
	shortest = min(s.shortest, cmp.Or(s.before, s.shortest))
	return roundTrip - shortest, shortest
}

// Measure records the round trip of a request without jobs, which shows the delay of the link.
func (q *Queue) Measure(roundTrip time.Duration) {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.mu.scale.measure(roundTrip, time.Now(), q.limits.Workers)
}

// scaleLocked adjusts the number of workers after a batch that succeeded with the given round trip.
func (q *Queue) scaleLocked(roundTrip time.Duration) {
	s, now := &q.mu.scale, time.Now()
	switch excess, shortest := s.measure(roundTrip, now, q.limits.Workers); {
	case excess > shortest:
		s.wanted = max(s.wanted-1, q.limits.Workers)
	case len(q.mu.waiting) > 0 && now.Sub(q.mu.waiting[0].Created) > excess:
		s.wanted = min(s.wanted+1, q.limits.MaxWorkers)
	}
	for s.ready > s.wanted && len(q.mu.free) > 0 {
		s.ready, s.spare = s.ready-1, append(s.spare, q.mu.free[0])
		q.mu.free = slices.Delete(q.mu.free, 0, 1)
	}
	if s.ready+s.preparing < s.wanted && len(q.mu.waiting) > 0 {
		worker := s.ready + s.preparing
		if last := len(s.spare) - 1; last >= 0 {
			worker, s.spare = s.spare[last], s.spare[:last]
		}
		s.preparing++
		q.mu.goroutines++
		go q.prepare(worker)
	}
}

// prepare adds a worker. No batch is assigned to it before it is ready, so a failure affects no job.
func (q *Queue) prepare(worker int) {
	ready := false
	prepare := func() { ready = q.sender.Prepare(q.ctx, worker) }
	if err := panics.Isolate("producer", func() error { goroutine.Callback(prepare); return nil }); err != nil {
		q.sender.Panicked(err)
	}
	self, first := newRunner(), task{}
	q.mu.Lock()
	s := &q.mu.scale
	s.preparing--
	if ready {
		s.ready++
		first = q.nextLocked(self, worker)
	} else {
		s.wanted, s.spare = max(s.wanted-1, q.limits.Workers), append(s.spare, worker)
		q.leaveLocked(self)
	}
	q.mu.Unlock()
	self.work(first)
}

// nextLocked returns the next task of a worker. If there is none, the worker is now free or
// removed, and its runner has left the queue.
func (q *Queue) nextLocked(self *runner, worker int) task {
	if s := &q.mu.scale; s.ready > s.wanted {
		s.ready, s.spare = s.ready-1, append(s.spare, worker)
	} else if next := shift(&q.mu.waiting); next != nil {
		return task{worker, next}
	} else {
		q.mu.free = append(q.mu.free, worker)
	}
	q.leaveLocked(self)
	return task{}
}
