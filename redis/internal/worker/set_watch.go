package worker

import (
	"cmp"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"time"

	"github.com/fdengine/fullduplex/fdengine"
	"github.com/fdengine/fullduplex/internal/ctxtime"
)

// Steps wait for their server through an outage, and would keep their slots from the queues of the other
// servers. So a shard that leaves all its calls unanswered for a while counts as stalled. The slots of those calls
// go to the others, and its queues get no turn and few checks, until it answers again.

const (
	watchEvery = 250 * time.Millisecond
	// stallAfter is counted in ticks of watchEvery, so that a pause of this process stalls no shard.
	stallAfter      = 4
	probeShardEvery = time.Second
	// reportHeldAfter is how long all slots may be held, without the end of a job, before the log says by which queues.
	// Each further line comes after twice the time.
	reportHeldAfter = time.Minute
)

// shard is one server of a cluster, or the only one. setWorker.mu guards it.
type shard struct {
	steps  map[*member]struct{} // the members whose step is unanswered
	checks int                  // unanswered ones

	quiet   int // ticks with waiting calls since its last answer
	stalled bool
	probed  time.Time
}

func (s *setWorker) shardLocked(engine *fdengine.Engine) *shard {
	sh := s.mu.shards[engine]
	if sh == nil {
		sh = &shard{steps: map[*member]struct{}{}}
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

func (sh *shard) answered() {
	sh.quiet = 0
	sh.stalled = false
}

func (s *setWorker) beginStepLocked(m *member, on *shard) {
	on.steps[m] = struct{}{}
	if on.stalled {
		s.lendSlotsLocked(m)
	}
}

func (s *setWorker) endStepLocked(m *member, on *shard, answered bool) {
	delete(on.steps, m)
	if answered {
		on.answered()
	}
}

// lendSlotsLocked frees what a member's unanswered step holds.
func (s *setWorker) lendSlotsLocked(m *member) {
	s.mu.slots.Revoke(&m.share)
	s.mu.slots.Stored(&m.share, 0, true)
}

// watch acts on what time alone changes, until the worker stops.
func (s *setWorker) watch() {
	report := reportHeldAfter
	for ctxtime.Sleep(s.reserving, watchEvery) {
		s.mu.Lock()
		s.findStallsLocked()
		s.resumeYieldedLocked()
		s.assignLocked()
		s.mu.unserved = slices.DeleteFunc(s.mu.unserved, func(m *member) bool { return !m.unserved })

		now, holders := time.Now(), ""
		switch {
		case s.mu.slots.Free(now) > 0:
			s.mu.heldSince = time.Time{}
		case s.mu.heldSince.IsZero():
			s.mu.heldSince = now
			report = reportHeldAfter
		case now.Sub(s.mu.heldSince) >= report:
			holders = s.holdersLocked()
		}
		s.mu.Unlock()

		if holders != "" {
			const msg = "all slots are held, and no job has ended: if these queues hang, set Timeout or pause them"
			s.set.Log(slog.LevelWarn, msg, "queues", holders, "for", report)
			report *= 2
		}
	}
}

func (s *setWorker) findStallsLocked() {
	for _, sh := range s.mu.shards {
		if len(sh.steps)+sh.checks == 0 || sh.stalled {
			continue
		}

		sh.quiet++
		sh.stalled = sh.quiet > stallAfter
		if sh.stalled {
			for m := range sh.steps {
				s.lendSlotsLocked(m)
			}
		}
	}
}

// holdersLocked names the queues that run the most jobs.
func (s *setWorker) holdersLocked() string {
	var holders []*member
	for _, m := range s.mu.members {
		if m.share.Running() > 0 {
			holders = append(holders, m)
		}
	}
	slices.SortFunc(holders, func(a, b *member) int {
		return cmp.Or(b.share.Running()-a.share.Running(), cmp.Compare(a.name, b.name))
	})

	const maxNamed = 40
	var named []string
	for _, m := range holders[:min(len(holders), maxNamed)] {
		named = append(named, fmt.Sprintf("%.100q: %d", m.name, m.share.Running()))
	}
	if len(holders) > maxNamed {
		named = append(named, fmt.Sprint("and ", len(holders)-maxNamed, " more"))
	}
	return strings.Join(named, ", ")
}
