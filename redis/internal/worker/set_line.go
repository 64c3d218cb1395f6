package worker

import (
	"slices"
	"time"
)

// Members with jobs wait in one line. The first gets a share of the free slots for a turn, in which it reserves
// at most that many jobs, and goes to the end of the line. Turns of different members run at the same time.

// memberState is where a member stands.
//
//	idle -> waiting -> reading -> idle or waiting
//	        waiting -> capped  -> reading
//	        waiting or capped  -> idle, if its shard has stalled
type memberState uint8

const (
	idle    memberState = iota // it has found no more jobs
	waiting                    // it is in the line
	capped                     // it has its share, and waits ahead of the line
	reading                    // it has a turn
)

// slotCounts are the slots and jobs of a member, of a shard's members, or of all.
type slotCounts struct {
	granted int // slots that turns are filling
	running int // jobs whose handler has neither returned nor been abandoned
	storing int // jobs whose handler has ended, and whose outcome is not stored yet
}

func (c *slotCounts) add(change slotCounts) {
	c.granted += change.granted
	c.running += change.running
	c.storing += change.storing
}

// countLocked adds to the counts of the member, of its shard and of the worker.
func (m *Member) countLocked(change slotCounts) {
	m.counts.add(change)
	m.shard.add(change)
	m.set.mu.add(change)
}

// soleWait is how long a queue may keep all slots, without ending a job, before the others get a spare one.
// It got them while it was the set's only queue.
const soleWait = 3 * time.Second

// capacityLocked returns the most handlers that may run now.
func (s *setWorker) capacityLocked() int {
	if m := s.mu.sole; m != nil && time.Since(m.soleSince) >= soleWait {
		return s.Parallel + 1
	}
	return s.Parallel
}

// room is what turns may take.
type room struct {
	slots int // can be negative
	// overlap is how many further jobs may wait for their outcome without a slot. A slot is free once its handler
	// has ended, so that the round trips of the next read and of the outcome overlap. A crash spends a try of
	// both jobs, so jobs with a single try have no overlap.
	overlap int
}

func (s *setWorker) roomLocked() room {
	counts := s.mu.slotCounts
	for _, stalled := range s.mu.stalled {
		counts.add(slotCounts{granted: -stalled.granted, storing: -stalled.storing})
	}

	overlap := -counts.storing
	if s.Tries > 1 {
		overlap += s.Parallel
	}
	return room{slots: s.capacityLocked() - counts.running - counts.granted + min(overlap, 0), overlap: max(overlap, 0)}
}

// allowanceLocked returns how many of the free slots a member may take. By default it takes one only while it
// holds fewer than are free, so that a hung queue leaves some to the others. That also holds for its slots and
// its outcomes together, since those can be stuck for one queue, as while its slot migrates.
func (s *setWorker) allowanceLocked(m *Member, free room) int {
	held := m.counts.granted + m.counts.running
	switch {
	case s.perQueue > 0:
		return min(free.slots, s.perQueue-held-max(m.counts.storing-s.perQueue, 0))
	case s.mu.queues <= 1 && len(s.mu.members) == 1:
		return min(free.slots, s.Parallel-held)
	}

	lead := free.slots - held + min(free.overlap-m.counts.storing, 0)
	return lead - lead/2
}

// lineUpLocked gives a member a further turn.
func (s *setWorker) lineUpLocked(m *Member) {
	switch m.state {
	case idle:
		s.joinLineLocked(m)
	case reading:
		m.again = true
	}
	s.assignLocked()
}

func (s *setWorker) joinLineLocked(m *Member) {
	m.state = idle
	if m.pauseEnd.IsZero() || !time.Now().Before(m.pauseEnd) {
		m.state = waiting
		s.mu.line = append(s.mu.line, m)
	}
}

// assignLocked begins turns until no slot is free, or no member may take one.
func (s *setWorker) assignLocked() {
	free := s.roomLocked()
	if free.slots <= 0 || s.reserving.Err() != nil {
		return
	}

	mu := &s.mu
	// leaves reports whether m has left the members that wait.
	leaves := func(m *Member) bool {
		if m.shard.stalled { // a check lines it up again
			m.state = idle
			return true
		}

		slots := min(s.allowanceLocked(m, free), max(free.slots/(len(mu.line)+1), 1))
		if slots > 0 {
			free.slots -= slots
			s.beginTurnLocked(m, slots)
		}
		return slots > 0
	}

	mu.capped = slices.DeleteFunc(mu.capped, leaves)
	for free.slots > 0 && len(mu.line) > 0 {
		m := mu.line[0]
		mu.line[0] = nil
		mu.line = mu.line[1:]
		if !leaves(m) {
			m.state = capped
			mu.capped = append(mu.capped, m)
		}
	}
}

// occupy gives one of the turn's slots to a job, and reports whether it had to wait. That happens only if
// the slot was lent to other queues while the member's shard had stalled.
func (m *Member) occupy() (waited bool) {
	s := m.set
	s.mu.Lock()
	defer s.mu.Unlock()
	s.answeredLocked(m.shard)
	for s.mu.running >= s.capacityLocked() && s.reserving.Err() == nil {
		waited = true
		s.mu.roomToRun.Wait()
	}

	m.countLocked(slotCounts{granted: -1, running: 1})
	if m.counts.running == s.Parallel && s.Parallel > 1 && s.perQueue == 0 {
		s.mu.sole = m
		m.soleSince = time.Now()
	}
	return waited
}

// handled frees the slot of a job whose handler has ended.
func (m *Member) handled() {
	s := m.set
	s.mu.Lock()
	m.countLocked(slotCounts{running: -1, storing: 1})
	if s.mu.sole == m {
		s.mu.sole = nil
	}
	s.assignLocked()
	s.mu.Unlock()

	s.mu.roomToRun.Signal()
	signal(s.freed)
}

// stored records that the outcomes of some jobs are stored, or given up.
func (m *Member) stored(jobs int) {
	s := m.set
	s.mu.Lock()
	m.countLocked(slotCounts{storing: -jobs})
	s.answeredLocked(m.shard)
	s.resumeYieldedLocked()
	s.assignLocked()
	s.mu.Unlock()

	signal(s.freed)
}

// runningHandlers returns the number of the member's running handlers.
func (m *Member) runningHandlers() int {
	m.set.mu.Lock()
	defer m.set.mu.Unlock()
	return m.counts.running
}
