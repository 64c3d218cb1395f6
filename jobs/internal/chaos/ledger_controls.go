package main

import (
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/fdengine/fullduplex/jobs/wire"
)

// use identifies a jobd feature, such as snooze or hand-back. The ledger counts how often each is
// used, to show that a chaos run exercised it.
type use int

const (
	completed use = iota
	snoozed
	handedBack
	replaced
	limitChecked
	starvationChecked
)

var limits = wire.QueueLimits{Running: 2, Rate: 10}

// ranLimited records a run in limitedQueue and returns how the handler should end it. A job's first
// run is snoozed. Its second is handed back if the id ends in 1 or 6. Any other run completes.
func (l *ledger) ranLimited(j *wire.Record) (end use) {
	l.mu.Lock()
	defer l.mu.Unlock()
	switch e, digit := l.mu.jobs[j.ID], j.ID[len(j.ID)-1]; {
	case e == nil:
	case len(e.runs) == 0:
		end = snoozed
	case len(e.runs) == 1 && (digit == '1' || digit == '6'):
		end = handedBack
	}
	l.ranLocked(j, end != completed)
	if !j.Started.IsZero() { // Started is set only once the cluster is upgraded
		l.mu.uses[end]++
		l.mu.starts[j.Token] = j.Started
	}
	return end
}

// sawLimited checks a sample of limitedQueue's stats, taken while its limits are set. The last
// argument is the highest fencing token at that time. Jobs that started before the limits were set
// may exceed them at first.
func (l *ledger) sawLimited(q wire.Queue, last uint64) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if q.Limits != limits || q.Running > limits.Running && l.mu.limitedFrom != 0 {
		l.flagLocked(overLimit, limitedQueue, fmt.Sprintf("has %d running jobs and the limits %+v", q.Running, q.Limits))
	}
	if l.mu.limitedFrom == 0 && q.Running <= limits.Running {
		l.mu.limitedFrom = last
	}
	l.mu.limitedTo = last
	l.mu.uses[limitChecked]++
}

// auditRateLocked checks the rate limit against the start times that the leader reported. At the
// limit, 12 consecutive starts span 1.1 s. The check requires only half of that, to allow for the
// permitted burst and for bursts after the leader's clock changes.
func (l *ledger) auditRateLocked() {
	const window, least = 12, 550 * time.Millisecond
	var recent []time.Time
	for _, token := range slices.Sorted(maps.Keys(l.mu.starts)) {
		if l.mu.limitedFrom == 0 || token <= l.mu.limitedFrom || token > l.mu.limitedTo {
			continue
		}
		recent = append(recent[max(0, len(recent)-window+1):], l.mu.starts[token])
		if took := recent[len(recent)-1].Sub(recent[0]); len(recent) == window && took < least && slices.IsSortedFunc(recent, time.Time.Compare) {
			l.flagLocked(overLimit, limitedQueue, fmt.Sprintf("started %d jobs in %v, up to token %d", window, took, token))
		}
	}
}

// ranPolling records a run of j in pollingQueue. The waiting argument is empty, or the id of
// another job that was ready before j's first run and has not run yet, in which case j will snooze.
// ranPolling reports false if j runs ahead of that job more than once.
func (l *ledger) ranPolling(j *wire.Record, waiting string) (fair bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.ranLocked(j, waiting != "")
	if e := l.mu.jobs[j.ID]; e != nil && len(e.runs) > 1 {
		if waiting != "" {
			l.flagLocked(starved, waiting, fmt.Sprintf("was ready, but %s ran again after a snooze, with token %d", j.ID, j.Token))
			return false
		}
		l.mu.uses[starvationChecked]++
	}
	return true
}

// sendReplaceable records an id that is going to be replaced.
func (l *ledger) sendReplaceable(id string) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.mu.jobs[id] = &entry{generations: map[int]uint64{}}
}

// sawGeneration records the index that a reply reported for one generation of a replaced job. The
// index must stay the same within a generation and increase between generations.
func (l *ledger) sawGeneration(id string, generation int, index uint64) {
	l.mu.Lock()
	defer l.mu.Unlock()
	all := l.mu.jobs[id].generations
	switch known := all[generation]; {
	case known == 0 && index > all[generation-1]:
		all[generation] = index
		l.mu.uses[replaced]++
	case index > known && known != 0:
		l.flagLocked(duplicated, id, fmt.Sprintf("has the indexes %d and %d for replacement %d", known, index, generation))
	case index != known:
		l.flagLocked(lost, id, fmt.Sprintf("has the earlier index %d for replacement %d", index, generation))
	}
}
