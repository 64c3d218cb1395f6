package worker

import (
	"cmp"
	"context"
	"math/rand/v2"
	"slices"
	"time"

	"github.com/fdengine/fullduplex/internal/ctxtime"
)

// This file finds the queues that have jobs. It works in rounds: it leases the queues that are due, checks
// them all at once, and schedules their next checks.

const (
	maxTaken = 128
	// checkWait is how long an unanswered check delays its round. The check itself goes on.
	checkWait = time.Second
	// leaseTime is how long the queues of a round wait if its worker crashes, or loses a reply.
	leaseTime = 3 * time.Second
	// claimEvery is the time between two questions whether the set needs a rebuild.
	claimEvery = 4 * time.Second
	// passOnAfter is how long a worker without a free slot keeps an announcement from the others.
	passOnAfter = 10 * time.Millisecond
	// tidyOneIn is the share of the routine checks that tidy their queue.
	tidyOneIn = 8
)

// The delays of a queue's next check.
const (
	// A routine check comes at a random time within routineSpread, so that queues do not stay together.
	routineDelay, routineSpread = 38 * time.Second, 20 * time.Second
	// A queue with jobs is soon due again, so that other workers join in, or take over after a crash.
	unreadDelay = 100 * time.Millisecond
	dueDelay    = 500 * time.Millisecond
	// delayInLine is added for each queue in the line, or thousands of them would crowd out the others.
	delayInLine = time.Millisecond
	// againDelay follows a check that has failed, or has found an announced or lately busy queue empty. Its
	// producer may have announced it before the job, and have exited right after that.
	againDelay   = 700 * time.Millisecond
	refusedDelay = 10 * time.Second
	removeName   = -time.Second
)

// find runs rounds until the worker stops.
func (s *setWorker) find() {
	var claimed time.Time
	rebuilding := make(chan struct{}, 1) // full during a rebuild
	for woken := false; s.awaitProgress(woken); {
		more, err := s.round()
		if err == nil && len(rebuilding) == 0 && time.Since(claimed) > claimEvery {
			claimed = time.Now()
			err = s.startRebuild(rebuilding)
		}

		woken = false
		if s.failed(err) || !more { // after a refusal, the wait moves its connection to the primary
			woken, err = s.set.Await(s.reserving)
		}
		if s.failed(err) {
			ctxtime.Sleep(s.reserving, reservePause)
		}
	}
}

// failed reports whether err, an error of the set itself, is not nil. It stops the worker if err is permanent.
func (s *setWorker) failed(err error) bool {
	switch {
	case err == nil || s.reserving.Err() != nil:
	case s.set.Classify(err) == Permanent:
		s.abort(err)
	default:
		s.warn(err, "cannot look for jobs")
	}
	return err != nil
}

// startRebuild rebuilds the set beside the rounds, if that is due. A failed rebuild is soon due again.
func (s *setWorker) startRebuild(rebuilding chan struct{}) error {
	if due, err := s.set.ClaimRebuild(s.reserving); !due {
		return err
	}

	rebuilding <- struct{}{}
	s.finding.Go(func() {
		if err := s.set.Rebuild(s.reserving); err != nil {
			s.warn(err, "cannot scan for queues that are missing from the set")
		}
		<-rebuilding
	})
	return nil
}

// awaitProgress waits while all slots stay taken, so that other workers get the announcements. If one has just
// woken this worker, it passes that on. It reports false once the worker stops.
func (s *setWorker) awaitProgress(woken bool) bool {
	select {
	case <-s.freed:
	default:
	}
	s.mu.Lock()
	full := s.roomLocked().slots <= 0
	s.mu.resting = full
	s.mu.Unlock()

	if full {
		s.rest(woken)
		s.mu.Lock()
		s.mu.resting = false
		s.mu.Unlock()
	}
	return s.reserving.Err() == nil
}

// rest waits until a slot becomes free, or the worker stops.
func (s *setWorker) rest(woken bool) {
	var passOn <-chan time.Time
	if woken {
		passOn = time.After(passOnAfter)
	}

	for {
		select {
		case <-passOn:
			ctx, cancel := context.WithTimeout(s.reserving, checkWait)
			_ = s.set.Announce(ctx) // otherwise the others look within a second
			cancel()
		case <-s.freed:
			return
		case <-s.reserving.Done():
			return
		}
	}
}

// round checks the queues that are due, and lines up those with jobs. It reports whether to go on at once.
func (s *setWorker) round() (more bool, err error) {
	taken, err := s.set.Take(s.reserving, maxTaken, leaseTime)
	if err != nil {
		return false, err
	}

	s.mu.Lock()
	s.mu.takenAt = time.Now()
	s.mu.queues = taken.Queues
	s.mu.Unlock()

	delays := s.checkAll(taken)
	if len(delays) == 0 || s.reserving.Err() != nil {
		return false, nil
	}

	// Queues that stay due come last in the next round, so once they fill one, no other is waiting.
	postponed := slices.ContainsFunc(taken.Due, func(name string) bool { return delays[name] != 0 })
	more = len(taken.Announced) == maxTaken || len(taken.Due) == maxTaken && postponed
	return more, s.set.Schedule(s.reserving, taken.Lease, delays)
}

// check is one queue in a round.
type check struct {
	queue           string
	announced, tidy bool
	probe           bool // its shard has stalled, so the round does not wait for it
	shard           *shard
	delay           time.Duration // of the next check
}

// checkAll checks the queues that need it, and returns the delay of each queue's next check.
func (s *setWorker) checkAll(taken Taken) map[string]time.Duration {
	delays := make(map[string]time.Duration, len(taken.Announced)+len(taken.Due))
	done := make(chan *check, len(taken.Announced)+len(taken.Due))
	running := 0
	for i, name := range slices.Concat(taken.Announced, taken.Due) {
		c := &check{queue: name, announced: i < len(taken.Announced), delay: againDelay}
		needed := s.beginCheck(c)
		delays[name] = c.delay
		if needed && c.probe {
			s.finding.Go(func() { s.runCheck(c) })
		} else if needed {
			running++
			s.finding.Go(func() {
				s.runCheck(c)
				done <- c
			})
		}
	}

	for late := time.After(checkWait); running > 0; running-- {
		select {
		case c := <-done:
			delays[c.queue] = c.delay
		case <-late:
			return delays
		}
	}
	return delays
}

// beginCheck reports whether the server must be asked about a queue. If not, it has set c.delay.
func (s *setWorker) beginCheck(c *check) (needed bool) {
	engine := s.set.Shard(c.queue)
	s.mu.Lock()
	defer s.mu.Unlock()
	c.shard = s.shardLocked(engine)
	m := s.mu.members[c.queue]

	inLine := time.Duration(len(s.mu.line)) * delayInLine
	checkedLately := m != nil && m.shard == c.shard && time.Since(m.checkedAt) < wakeEvery+inLine
	switch {
	case s.mu.checking[c.queue], c.shard.stalled && !c.shard.mayProbe():
		c.delay = checkWait
		return false
	case checkedLately && !c.shard.stalled && (c.announced || m.state != idle):
		s.lineUpLocked(m)
		c.delay = s.busyDelayLocked(m, dueDelay)
		return false
	}

	c.tidy = m == nil && (c.announced || rand.N(tidyOneIn) == 0)
	c.probe = c.shard.stalled
	s.mu.checking[c.queue] = true
	c.shard.checks++
	return true
}

// runCheck asks the server about a queue, lines it up if it has jobs, and sets c.delay.
func (s *setWorker) runCheck(c *check) {
	found, err := s.set.Check(s.reserving, c.queue, c.tidy)
	refused := err != nil && s.set.Classify(err) == Permanent
	if err != nil {
		s.warn(err, "cannot check a queue", "queue", c.queue)
	}

	s.mu.Lock()
	defer s.mu.Unlock()
	delete(s.mu.checking, c.queue)
	c.shard.checks--
	m := s.mu.members[c.queue]
	if err == nil || refused {
		s.answeredLocked(c.shard)
	}

	switch {
	case refused:
		c.delay = refusedDelay
	case err != nil:
	case found.Unread:
		c.delay = s.busyDelayLocked(s.admitLocked(c, found), unreadDelay)
	case found.hasJobs():
		c.delay = s.busyDelayLocked(s.admitLocked(c, found), dueDelay)
	case c.announced || m != nil && time.Since(m.checkedAt) < againDelay:
		c.delay = min(cmp.Or(found.Next, againDelay), againDelay)
	case found.Missing:
		c.delay = removeName
	default:
		routine := routineDelay + rand.N(routineSpread)
		c.delay = min(cmp.Or(found.Next, routine), routine)
	}
}

// busyDelayLocked returns the delay of the next check of a member that has jobs. One that has its share here
// stays due, so that each other worker finds it when it looks.
func (s *setWorker) busyDelayLocked(m *Member, least time.Duration) time.Duration {
	if m.state == capped {
		return 0
	}
	return min(least+time.Duration(len(s.mu.line))*delayInLine, routineDelay)
}

// admitLocked lines up a queue in which a check has found jobs, and makes it a member if it is none.
func (s *setWorker) admitLocked(c *check, found Found) *Member {
	m := s.mu.members[c.queue]
	if m == nil {
		m = s.newMember(c.queue, c.shard)
		s.mu.members[c.queue] = m
	}

	m.moveToLocked(c.shard)
	m.checkedAt = time.Now()
	m.todo.rescan = m.todo.rescan || found.Expired || found.Parked
	m.todo.wake = m.todo.wake || found.Parked
	s.lineUpLocked(m)
	return m
}
