package main

import (
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/fdengine/fullduplex/jobs/wire"
)

// use is a feature whose uses are counted, to show that a run has exercised it.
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

// ranLimited records a run of the limited queue, and returns how it is to end. A job is snoozed, is
// handed back if its id ends in 1 or 6, and is then completed.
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
	if l.ranLocked(j, end != completed); !j.Started.IsZero() { // the cluster is upgraded
		l.mu.uses[end]++
		l.mu.starts[j.Token] = j.Started
	}
	return end
}

// sawLimited checks a reading of the limited queue between setting and removing its limits. last is
// the highest token then. Jobs from before the limits may exceed them at first.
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

// auditRateLocked checks the leader's times of the starts. Of the 1.1 s that a window takes on
// schedule, it allows half for the burst, and for those after changes of the leader's clock.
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

// ranPolling records a run of the polling queue. waiting is the id of a job that has been ready since
// before j's first run and has not run yet, or empty; j then snoozes. It may overtake that job only once.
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

// sawGeneration records the index of the job that a replacement made, as any reply reports it.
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
