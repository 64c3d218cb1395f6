package worker

import (
	"slices"
	"time"

	"github.com/fdengine/fullduplex/fdengine"
	"github.com/fdengine/fullduplex/internal/ctxtime"
)

// Reads and outcomes wait for their server through an outage, and would keep their slots from the queues of
// the other servers. So a shard that leaves all its calls unanswered for a while counts as stalled. The slots
// of those calls are lent to the others, and its queues get no turn and few checks, until it answers again.

const (
	watchEvery = 250 * time.Millisecond
	// stallAfter is counted in ticks of watchEvery, so that a pause of this process stalls no shard.
	stallAfter      = 4
	probeShardEvery = time.Second
)

// shard is one server of a cluster, or the only one. setWorker.mu guards it.
type shard struct {
	slotCounts
	checks int // unanswered ones

	quiet   int // ticks with waiting calls since its last answer
	stalled bool
	probed  time.Time
}

func (s *setWorker) shardLocked(engine *fdengine.Engine) *shard {
	sh := s.mu.shards[engine]
	if sh == nil {
		sh = new(shard)
		s.mu.shards[engine] = sh
	}
	return sh
}

// mayProbe reports whether a stalled shard may get a check now.
func (sh *shard) mayProbe() bool {
	if time.Since(sh.probed) < probeShardEvery {
		return false
	}
	sh.probed = time.Now()
	return true
}

// answeredLocked records that a shard has answered a call.
func (s *setWorker) answeredLocked(sh *shard) {
	sh.quiet = 0
	if sh.stalled {
		sh.stalled = false
		s.mu.stalled = slices.DeleteFunc(s.mu.stalled, func(other *shard) bool { return other == sh })
	}
}

// moveToLocked follows a queue whose slot has moved.
func (m *Member) moveToLocked(to *shard) {
	m.shard.add(slotCounts{-m.counts.granted, -m.counts.running, -m.counts.storing})
	m.shard = to
	to.add(m.counts)
}

// watch finds the shards that have stalled, and assigns the slots that time has freed, until the worker stops.
func (s *setWorker) watch() {
	for ctxtime.Sleep(s.reserving, watchEvery) {
		s.mu.Lock()
		for _, sh := range s.mu.shards {
			if waiting := sh.granted + sh.storing + sh.checks; waiting == 0 || sh.stalled {
				continue
			}

			sh.quiet++
			if sh.quiet > stallAfter {
				sh.stalled = true
				s.mu.stalled = append(s.mu.stalled, sh)
			}
		}
		s.assignLocked()
		hasFree := s.roomLocked().slots > 0
		s.mu.Unlock()

		if hasFree {
			signal(s.freed)
		}
	}
}
