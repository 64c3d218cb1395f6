package main

import (
	"cmp"
	"fmt"
	"hash/crc32"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/fdengine/fullduplex/jobs/wire"
)

// violation is a kind of broken guarantee.
type violation string

const (
	lost       violation = "lost"       // an acknowledged job is missing
	duplicated violation = "duplicated" // one id made two jobs, or an attempt ran twice
	neverRan   violation = "never_ran"  // no worker ran an acknowledged job
	badToken   violation = "bad_token"  // a fencing token repeated or decreased
	corrupted  violation = "corrupted"  // a job differs from what was submitted
	spentTry   violation = "spent_try"  // a job never ran again after a snooze or hand-back
	overLimit  violation = "over_limit" // a queue exceeded or lost its limits
	starved    violation = "starved"    // a job that woke from a snooze overtook a ready one
)

// execution is one run of a job, as its worker saw it.
type execution struct {
	token    uint64
	attempt  int
	returned bool // the run ended with a snooze or hand-back
}

// entry is the history of one job id.
type entry struct {
	sent        time.Time
	checksum    uint32
	tries       int
	index       uint64    // the job's index, or 0 until the cluster reports it
	acked       time.Time // time of the first acknowledgement
	runs        []execution
	generations map[int]uint64 // job index by generation; nil unless the id is used with Replace
}

// ledger records what submitters and workers observed and checks the cluster against it. It shares
// no logic with the server, and is safe for concurrent use.
type ledger struct {
	mu struct {
		sync.Mutex
		jobs                   map[string]*entry
		acked                  int
		tokens                 map[uint64]string               // job id by fencing token
		lastToken              map[string]uint64               // latest fencing token of each worker that leases one job at a time
		violations             map[violation]map[string]string // evidence by job id
		uses                   map[use]int
		starts                 map[uint64]time.Time // start time of each run in limitedQueue, by fencing token
		limitedFrom, limitedTo uint64               // range of fencing tokens issued while the queue limits were in force
	}
}

func newLedger() *ledger {
	l := &ledger{}
	l.mu.jobs = map[string]*entry{}
	l.mu.tokens = map[uint64]string{}
	l.mu.lastToken = map[string]uint64{}
	l.mu.violations = map[violation]map[string]string{}
	l.mu.uses, l.mu.starts = map[use]int{}, map[uint64]time.Time{}
	return l
}

func (l *ledger) flagLocked(v violation, id, evidence string) {
	if l.mu.violations[v] == nil {
		l.mu.violations[v] = map[string]string{}
	}
	l.mu.violations[v][id] = cmp.Or(l.mu.violations[v][id], evidence)
}

// send records a job before its first submission.
func (l *ledger) send(j wire.Job) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.mu.jobs[j.ID] = &entry{sent: time.Now(), checksum: crc32.ChecksumIEEE(j.Payload), tries: j.Tries}
}

// observeLocked records that the cluster has a job at index, which is 0 if unknown. It returns nil
// for a job that was never sent.
func (l *ledger) observeLocked(id string, index uint64) *entry {
	e := l.mu.jobs[id]
	switch {
	case e == nil:
		l.flagLocked(corrupted, id, "was never submitted")
	case e.generations != nil:
	case e.index == 0:
		e.index = index
	case index != 0 && index != e.index:
		l.flagLocked(duplicated, id, fmt.Sprintf("has the indexes %d and %d", e.index, index))
	}
	return e
}

// ack records the acknowledgement of a submission or of its replay.
func (l *ledger) ack(id string, index uint64) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if e := l.observeLocked(id, index); e != nil && e.acked.IsZero() {
		e.acked = time.Now()
		l.mu.acked++
	}
}

// ran records that a worker ran j. Runs may be recorded in any order.
func (l *ledger) ran(j *wire.Record) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.ranLocked(j, false)
}

func (l *ledger) ranLocked(j *wire.Record, returned bool) {
	e := l.observeLocked(j.ID, j.Index)
	if e == nil {
		return
	}
	if crc32.ChecksumIEEE(j.Payload) != e.checksum {
		l.flagLocked(corrupted, j.ID, "ran with a different payload")
	}
	if other, used := l.mu.tokens[j.Token]; used {
		l.flagLocked(badToken, j.ID, fmt.Sprintf("shares token %d with a run of %s", j.Token, other))
	}
	l.mu.tokens[j.Token] = j.ID
	e.runs = append(e.runs, execution{j.Token, j.Runs, returned})
	for _, r := range e.runs[:len(e.runs)-1] {
		evidence := fmt.Sprintf("ran attempt %d with token %d and attempt %d with token %d", r.attempt, r.token, j.Runs, j.Token)
		if r.attempt == j.Runs {
			if earlierReturned := r.token < j.Token && r.returned || r.token > j.Token && returned; !earlierReturned {
				l.flagLocked(duplicated, j.ID, evidence)
			}
		} else if cmp.Compare(r.attempt, j.Runs) != cmp.Compare(r.token, j.Token) {
			l.flagLocked(badToken, j.ID, evidence)
		}
	}
	if spent := e.spent(); spent > e.tries {
		l.flagLocked(duplicated, j.ID, fmt.Sprintf("ran %d times with %d tries", spent, e.tries))
	}
}

// spent returns the number of runs that count as tries.
func (e *entry) spent() (n int) {
	for _, r := range e.runs {
		if !r.returned {
			n++
		}
	}
	return n
}

// ranInOrder records a run by a worker that leases one job at a time, whose fencing tokens must
// therefore increase from job to job.
func (l *ledger) ranInOrder(j *wire.Record) {
	l.ran(j)
	l.mu.Lock()
	defer l.mu.Unlock()
	if last := l.mu.lastToken[j.Worker]; j.Token <= last {
		l.flagLocked(badToken, j.ID, fmt.Sprintf("got token %d after token %d", j.Token, last))
	}
	l.mu.lastToken[j.Worker] = j.Token
}

// audit checks a listing of all jobs, which was started at time began. Every job acknowledged
// before then must be listed. The exception is a job that has run and was sent before
// retainedSince, because jobd eventually deletes finished jobs.
func (l *ledger) audit(listing []wire.Record, began, retainedSince time.Time) {
	l.mu.Lock()
	defer l.mu.Unlock()
	listed, indexes := map[string]bool{}, map[string]uint64{}
	for _, j := range listing {
		// A job that is replaced between two pages is listed again, with a new index. The
		// sawGeneration method checks the indexes of replaced jobs.
		e := l.observeLocked(j.ID, j.Index)
		replacement := e != nil && e.generations != nil && j.Index > indexes[j.ID]
		if listed[j.ID] && !replacement {
			l.flagLocked(duplicated, j.ID, "is listed twice")
		}
		listed[j.ID], indexes[j.ID] = true, j.Index
	}
	for id, e := range l.mu.jobs {
		forgettable := len(e.runs) > 0 && e.sent.Before(retainedSince)
		if !e.acked.IsZero() && e.acked.Before(began) && !listed[id] && !forgettable {
			l.flagLocked(lost, id, "was acknowledged at "+e.acked.Format(timeFormat))
		}
	}
}

// auditRuns checks that every acknowledged job has run. Call it after the queues have drained.
func (l *ledger) auditRuns() {
	l.mu.Lock()
	defer l.mu.Unlock()
	for id, e := range l.mu.jobs {
		if !e.acked.IsZero() && len(e.runs) == 0 {
			l.flagLocked(neverRan, id, "was acknowledged at "+e.acked.Format(timeFormat))
		} else if len(e.runs) > 0 && e.spent() == 0 {
			l.flagLocked(spentTry, id, fmt.Sprintf("did not run again after token %d", e.runs[len(e.runs)-1].token))
		}
	}
	l.auditRateLocked()
}

// verdict summarizes a ledger.
type verdict struct {
	acked    int
	counts   map[violation]int // number of jobs per violation; empty if all guarantees held
	examples []string          // up to five messages per kind of violation
	uses     map[use]int
}

func (l *ledger) verdict() verdict {
	l.mu.Lock()
	defer l.mu.Unlock()
	v := verdict{acked: l.mu.acked, counts: map[violation]int{}, uses: maps.Clone(l.mu.uses)}
	for kind, evidence := range l.mu.violations {
		v.counts[kind] = len(evidence)
		for _, id := range slices.Sorted(maps.Keys(evidence))[:min(len(evidence), 5)] {
			v.examples = append(v.examples, fmt.Sprintf("%s: %s %s", kind, id, evidence[id]))
		}
	}
	slices.Sort(v.examples)
	return v
}
