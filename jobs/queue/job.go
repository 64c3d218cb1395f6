package queue

import (
	"time"
	"unique"

	"github.com/fdengine/fullduplex/jobs/wire"
)

// job is a compact wire.Record. There may be millions, so it and its details each fill a size class
// of the allocator exactly: 112 and 80 bytes.
//
// It is in one line at any time: in that of its queue when a worker may have it, else in timers.
//
//	waiting  timers until it is due, then the queue's
//	running  timers: the lease ends
//	ended    timers: it is forgotten
type job struct {
	id               string
	queue            *queue
	details          *details // nil stands for zeros; use view and edit
	payload          Ref
	index            uint64
	hash             uint64 // of queue and payload
	at               int64  // when its timer ends; in its queue, since when it is there
	seen             int64  // the later of its SINCE and its end; 0 in version 1
	submitted, ended int64  // 0 before version 4
	backoff          int32  // in milliseconds
	place            int32  // in its line
	priority         int16
	runs, tries      int16
	state            state
	in               lineKind
}

// details are the fields that most jobs do not need before their first run.
type details struct {
	worker      name
	output      Ref
	extras      *extras // nil stands for zeros; use viewExtras and editExtras
	grant       *grant  // nil unless its latest LEASE had an id
	token       uint64
	spoken      uint64 // the token whose DONE or FAIL was the last one taken
	due         int64
	started     int64  // 0 before version 4
	timeout     uint32 // of a run, in milliseconds
	unconfirmed bool   // its last try is counted in runs, but no worker has begun it
	rescheduled bool   // an operator chose due, and the job has not been leased since
	snoozed     bool   // it gets a new rank when it is next ready
	retrying    bool   // it is in the sets of jobs that wait for a retry; derived
}

// extras are the fields that a stored job needs only if it fails, snoozes or replaces another.
type extras struct {
	memory       [fixedValues][]byte // the values whose Segment is 0
	errors       []runError          // oldest first
	failingSince int64
	request      uint64 // the key of the REPLACE that created the job
	rank         uint64 // 0 until it wakes from a snooze; see job.rank
}

var noExtras extras

// viewExtras returns a value that must not be changed.
func (j *job) viewExtras() *extras {
	if j.details == nil || j.details.extras == nil {
		return &noExtras
	}
	return j.details.extras
}

func (j *job) editExtras() *extras {
	d := j.edit()
	if d.extras == nil {
		d.extras = new(extras)
	}
	return d.extras
}

// rank orders the ready jobs of one priority. It is the job's index, or the number that the job drew
// from the same sequence when it last woke from a snooze.
func (j *job) rank() uint64 { return max(j.index, j.viewExtras().rank) }

func (j *job) view() details {
	if j.details == nil {
		return details{}
	}
	return *j.details
}

func (j *job) edit() *details {
	if j.details == nil {
		j.details = new(details)
	}
	return j.details
}

// setDetails replaces the details with a copy of d.
func (j *job) setDetails(d details) {
	if j.details = nil; d != (details{}) {
		*j.edit() = d
	}
}

// name is a worker's name or the reason of a failure, shared by jobs, in half the size of a string.
type name unique.Handle[string]

func intern(s string) name {
	if s == "" {
		return name{}
	}
	return name(unique.Make(s))
}

func (n name) String() string {
	if n == (name{}) {
		return ""
	}
	return unique.Handle[string](n).Value()
}

func (j *job) isForgotten() bool { return j.state == forgotten }
func (j *job) hasEnded() bool    { return j.state >= done }

type state uint8

const (
	forgotten state = iota
	waiting
	running
	done
	failed
	canceled
)

var names = [...]wire.State{"", wire.Waiting, wire.Running, wire.Done, wire.Failed, wire.Canceled}

// newJob ignores the payload of r and all its outputs.
func newJob(r *wire.Record) *job {
	j := &job{
		id: r.ID, index: r.Index, backoff: int32(r.Backoff.Milliseconds()), priority: int16(r.Priority),
		runs: int16(r.Runs), tries: int16(r.Tries), submitted: wire.Millis(r.Submitted), ended: wire.Millis(r.Ended),
	}
	j.setDetails(details{
		worker: intern(r.Worker), token: r.Token, due: wire.Millis(r.Due), started: wire.Millis(r.Started),
		timeout: uint32(r.Timeout.Milliseconds()),
	})
	for _, e := range r.Errors {
		x := j.editExtras()
		x.addError(runError{at: wire.Millis(e.At), run: e.Run, worker: intern(e.Worker), reason: intern(e.Reason)})
		x.failingSince = wire.Millis(r.FailingSince)
	}
	return j
}

// record omits the payload, output and errors.
func (j *job) record(queue string) wire.Record {
	d := j.view()
	r := wire.Record{
		Job: wire.Job{
			ID: j.id, Queue: queue, Priority: int(j.priority), Due: moment(d.due), Tries: int(j.tries),
			Backoff: duration(int64(j.backoff)), Timeout: duration(int64(d.timeout)),
		},
		State: names[j.state], Index: j.index, Token: d.token, Runs: int(j.runs), Worker: d.worker.String(),
		Submitted: moment(j.submitted), Started: moment(d.started), Ended: moment(j.ended), FailingSince: moment(j.viewExtras().failingSince),
	}
	if j.state == running {
		r.Until = moment(j.at)
	}
	return r
}

// moment is the zero time for 0.
func moment(ms int64) time.Time {
	if ms == 0 {
		return time.Time{}
	}
	return time.UnixMilli(ms)
}

// become changes a job's state, and the counts and indexes that follow from it.
func (s *State) become(j *job, to state) {
	s.setRetrying(j, to == waiting && j.hasFailedTry())
	if j.state == to {
		return
	}
	q, from := j.queue, j.state
	s.unfinished -= q.Waiting + q.Running
	q.count(j.state, -1)
	q.count(to, 1)
	s.unfinished += q.Waiting + q.Running
	s.byState.change(j.index, j.state, to)
	q.byState.change(j.index, j.state, to)
	if j.state = to; !j.hasEnded() {
		j.ended = 0
	}
	if from == running {
		s.freeSlot(q)
	}
}

// queue is removed with its last job.
type queue struct {
	wire.Queue   // Waiting counts the delayed ones, too
	ready        line
	readySince   timeSet // of the jobs in ready
	retrying     indexSet
	failingSince timeSet // of the jobs in retrying
	byState      stateIndex
	jobs         int
	served       uint64 // the token of its latest lease; 0 before version 3
}

func (q *queue) count(s state, by int) {
	switch s {
	case waiting:
		q.Waiting += by
	case running:
		q.Running += by
	case failed:
		q.Failed += by
	}
}
