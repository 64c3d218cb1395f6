package submit

import (
	"bytes"
	"unicode/utf8"

	"github.com/cespare/xxhash/v2"

	"github.com/fdengine/fullduplex/carry"
)

// Ledger records every submitted job as a hash of its id, queue and payload, for comparison with
// the jobs read back from the server. It takes about 40 bytes per job, or twice that with
// Traits.Tracked. Jobs that are equal in all three fields are counted together. It is not safe for
// concurrent use.
type Ledger struct {
	jobs      map[uint64]entry
	unmatched int64
	variants  Variants

	tracked map[uint64]uint64 // maps a job's id hash or line number to its key in jobs
	expired int64
}

// entry holds the counts for one group of identical jobs:
//
//   - sure: jobs that the target acknowledged as new
//   - known: jobs whose id the target already had
//   - open: jobs that the target may have stored
//   - sends: sends of all these jobs
//   - again: repeated sends of jobs that were in doubt
//   - seen: copies that the read-back found
type entry struct {
	sure, known, open, sends, again, seen int32
	once                                  bool // the target deduplicates the job by id
	tracked                               bool
}

// copies returns how many copies of this group's job the target may hold, assuming that no resend
// created a duplicate.
func (e *entry) copies() int32 {
	if e.once { // a job reported as known matched an existing copy and added none
		return max(e.sure, min(1, e.known+e.open))
	}
	return e.sure + e.known + e.open
}

// NewLedger returns an empty Ledger.
func NewLedger() *Ledger {
	return &Ledger{jobs: make(map[uint64]entry), tracked: make(map[uint64]uint64)}
}

// keyOf returns the hash of those fields of a job that a read-back of its target returns.
func keyOf(job Job, t Traits) uint64 {
	if t.Fingerprinter != nil {
		job.Payload = t.Fingerprinter.Fingerprint(job)
	}
	if t.Bare {
		return key(nil, nil, job.Payload)
	}
	if t.JSONNames {
		job.ID, job.Queue = asText(job.ID), asText(job.Queue)
	}
	return key(job.ID, job.Queue, job.Payload)
}

// asText returns a name as it is read back from JSON, with U+FFFD for each byte that is not UTF-8.
func asText(name []byte) []byte {
	if utf8.Valid(name) {
		return name
	}
	return []byte(string(bytes.Runes(name)))
}

func key(id, queue, payload []byte) uint64 {
	var d xxhash.Digest
	d.ResetWithSeed(uint64(len(id))<<32 + uint64(len(queue))) // include the field boundaries in the hash
	_, _ = d.Write(id)                                        // writing to a hash cannot fail
	_, _ = d.Write(queue)
	_, _ = d.Write(payload)
	return d.Sum64()
}

func (l *Ledger) settled(t *Ticket) {
	if t.err == nil || t.fate == carry.MaybeExecuted { // do not track a refused job by id, since the id may belong to another job
		l.track(Job{Line: t.Line, ID: t.ID}, t.Traits, t.key)
	}
	e := l.jobs[t.key]
	e.sent(t.Traits, t.priorSends+t.Sends)
	if t.doubt && !t.Traits.Once {
		e.again += int32(t.priorSends + t.Sends - 1)
	}
	switch {
	case t.err == nil && t.Known:
		e.known++
	case t.err == nil:
		e.sure++
	case t.fate != carry.NotSent:
		e.open++ // even a refused job may have been stored by an earlier send
	}
	l.jobs[t.key] = e
}

// sent records that one job of the group was sent n times.
func (e *entry) sent(traits Traits, n int) {
	e.once = e.once || traits.Once
	if traits.Once {
		n = min(n, 1) // deduplication allows one copy, however often the job was sent
	}
	e.sends += int32(n)
	e.tracked = traits.Tracked
}

// earlier records a job that the target stored during an earlier run. k is the job's key.
func (l *Ledger) earlier(k uint64, traits Traits, sends int, known bool) {
	e := l.jobs[k]
	e.sent(traits, sends)
	if !traits.Once {
		e.again += int32(sends - 1)
	}
	if known {
		e.known++
	} else {
		e.sure++
	}
	l.jobs[k] = e
}

// Found records one job that was read back from the server.
func (l *Ledger) Found(id, queue, payload []byte) {
	k := key(id, queue, payload)
	e, ok := l.jobs[k]
	if today, isVariant := l.variants.keys[k]; isVariant && e.seen >= e.copies() {
		if other, sent := l.jobs[today]; sent {
			k, e = today, other
			ok = true
		}
	}
	if !ok {
		l.unmatched++
		return
	}
	e.seen++
	l.jobs[k] = e
}

// identity returns a key for a job that does not depend on its payload: the hash of its id, or its
// line number if bare is set.
func identity(job Job, bare bool) uint64 {
	if bare {
		return uint64(job.Line)
	}
	return xxhash.Sum64(job.ID)
}

func (l *Ledger) track(job Job, t Traits, k uint64) {
	if t.Tracked {
		l.tracked[identity(job, t.Bare)] = k
	}
}

// FoundEnded records a job whose payload the server has dropped because it has ended. The job is
// matched by ID, or by Line if ID is empty (Traits.Bare).
func (l *Ledger) FoundEnded(job Job) {
	k, ok := l.tracked[identity(job, len(job.ID) == 0)]
	if !ok {
		l.unmatched++
		return
	}
	e := l.jobs[k]
	e.seen++
	l.jobs[k] = e
}

// Expired records that the server may have deleted n ended jobs after their retention period. Up to
// that many missing tracked jobs do not count as lost.
func (l *Ledger) Expired(n int64) { l.expired += n }

// Verdict is the result of comparing the submitted jobs with those read back from the server.
type Verdict struct {
	Lost       int64 `json:"lost"`       // jobs that were acknowledged but not found
	Duplicated int64 `json:"duplicated"` // copies found beyond the number submitted
	Excess     int64 `json:"excess"`     // duplicates that resending cannot explain: more copies than sends
	Resent     int64 `json:"resent"`     // duplicates explained by this or an earlier run resending jobs in doubt
	Landed     int64 `json:"landed"`     // jobs with an uncertain outcome that were found
	Before     int64 `json:"before"`     // jobs whose id already existed, with another payload or outside the range read back
	Unsent     int64 `json:"unsent"`     // jobs reported as not sent but found, which is a bug in the client
	Strange    int64 `json:"strange"`    // jobs found that match no submitted job

	Expired int64 `json:"expired,omitempty"` // jobs not found, presumably deleted after they ended; see Ledger.Expired
}

// Verdict compares what was found with what was submitted.
func (l *Ledger) Verdict() Verdict {
	v := Verdict{Strange: l.unmatched}
	for _, e := range l.jobs {
		all := e.copies()
		allowed := all
		if !e.once {
			allowed = max(e.sends, all)
		}
		v.Excess += int64(max(0, e.seen-allowed))
		v.Resent += int64(max(0, min(e.seen-all, e.again)))
		more := e.seen - e.sure // copies found beyond the acknowledged ones
		if before := e.known - max(0, more); !e.once || e.seen == 0 {
			v.Before += int64(max(0, before))
		}
		switch {
		case more < 0:
			missing := -int64(more)
			if e.tracked {
				n := min(missing, l.expired-v.Expired)
				v.Expired, missing = v.Expired+n, missing-n
			}
			v.Lost += missing
		case e.sure+e.known+e.open == 0:
			v.Unsent += int64(e.seen)
		case e.seen > all:
			v.Landed += int64(e.open)
			v.Duplicated += int64(e.seen - all)
		default:
			v.Landed += int64(max(0, more-e.known))
		}
	}
	return v
}
