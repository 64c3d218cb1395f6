package worker

import (
	"time"

	"github.com/fdengine/fullduplex/redis/internal/fairshare"
)

// member is one queue of a set in one worker. setWorker.mu guards the fields from share on.
type member struct {
	set   *setWorker
	name  string
	queue SetQueue

	share fairshare.Queue[*member]
	shard *shard

	stepping  bool // a goroutine runs its steps
	inTurn    bool // it has been granted slots, and its take has not returned
	again     bool // it should join the line once it can
	unserved  bool // it has had no turn since it was found with jobs
	wantsHelp bool // it has announced its present backlog

	tries    map[*setTry]struct{} // the jobs that it holds
	outcomes []*setTry            // those of them that wait for a step

	// What its steps have found.
	limited, missing bool
	first            Origin
	expired          Suspicion
	yielded          bool // it is in setWorker.mu.yielded
	roundTrip        time.Duration
	doubtSince       time.Time // see Step.DoubtSince
	inDoubt          bool      // that take has lost its reply, so a step must follow

	steppedAt, rescannedAt time.Time
	pauseEnd               time.Time // it gets no turn before this time, after a failed one

	timer   *time.Timer // lines it up when its next job can start; may be nil
	timerAt time.Time   // zero unless that timer runs
	timed   bool        // that timer has lined it up
}

// admitLocked returns the member for a queue on a shard, and makes one if there is none.
func (s *setWorker) admitLocked(name string, on *shard) *member {
	m := s.mu.members[name]
	if m == nil {
		m = &member{set: s, name: name, queue: s.set.Open(name), steppedAt: time.Now(), rescannedAt: time.Now()}
		m.share.Owner = m
		s.mu.members[name] = m
	}
	m.shard = on
	return m
}

// foundLocked lines up a member that an announcement or a check has named.
func (m *member) foundLocked() {
	if !m.share.Waits() && !m.inTurn && !m.unserved {
		m.unserved = true
		m.set.mu.unserved = append(m.set.mu.unserved, m)
	}
	m.timed = false
	m.lineUpLocked()
}

// lineUpLocked gives the member a further turn. The caller must then assign the slots.
func (m *member) lineUpLocked() {
	m.again = m.inTurn || !m.pauseEnd.IsZero() && time.Now().Before(m.pauseEnd)
	if !m.again {
		m.set.mu.slots.Join(&m.share)
	}
}

// expectsTurnLocked reports whether the member will soon find out by itself what its queue holds.
func (m *member) expectsTurnLocked() bool { return m.share.Waits() || m.inTurn }

// beginTurnLocked uses the slots that the member has been granted.
func (m *member) beginTurnLocked() {
	m.unserved = false
	if m.shard.stalled { // a check lines it up again
		m.set.mu.slots.Revoke(&m.share)
		return
	}
	m.inTurn = true
	m.stepLocked()
}

// stepLocked makes sure that a step follows.
func (m *member) stepLocked() {
	if !m.stepping {
		m.stepping = true
		m.set.running.Add(1)
		m.set.steppers.start(m)
	}
}

// lineUpAfterLocked lines the member up after d, unless its timer does so earlier. A check finds a later job.
func (m *member) lineUpAfterLocked(d time.Duration) {
	at := time.Now().Add(d)
	if d > keepMember || !m.timerAt.IsZero() && m.timerAt.Before(at) {
		return
	}

	m.timerAt = at
	if m.timer == nil {
		m.timer = time.AfterFunc(d, m.onTimer)
	} else {
		m.timer.Reset(d)
	}
}

// onTimer lines the member up, and calls for help if this worker cannot start the job.
func (m *member) onTimer() {
	s := m.set
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.reserving.Err() != nil {
		return
	}

	m.timerAt = time.Time{}
	expected := m.expectsTurnLocked()
	m.timed = !expected
	m.lineUpLocked()
	s.assignLocked()
	if !expected && m.share.Waits() {
		s.noteLocked(m.name, hasJobs)
	}
}

// unusedLocked reports whether the member may be forgotten.
func (m *member) unusedLocked(now time.Time) bool {
	keep := keepMember
	if m.share.Late() {
		keep = keepLateMember
	}
	return m.share.Idle() && !m.stepping && !m.yielded && m.timerAt.IsZero() && now.Sub(m.steppedAt) > keep
}
