package queue

import (
	"time"
	"unique"

	"github.com/fdengine/fullduplex/jobs/wire"
)

// job is a compact wire.Record. There may be millions, so job and details each fill an allocator
// size class exactly: 112 and 80 bytes.
//
// A job is always in exactly one priority queue. While it can be leased, that is the ready list of
// its queue. Otherwise it is in State.timers, and the timer's meaning depends on the job's state:
//
//	waiting  the job becomes due
//	running  the lease expires
//	ended    the job is deleted (forgotten)
type job struct {
	id               string
	queue            *queue
	details          *details // nil means all fields are zero; access through view and edit
	payload          Ref
	index            uint64
	hash             uint64 // hash of the queue name and payload
	at               int64  // when its timer expires or, for a ready job, when it became ready; see timeOf
	seen             int64  // when the submit was first sent or the job ended, whichever is later; 0 in version 1
	submitted, ended int64  // timestamps; 0 before version 4
	backoff          int32  // in milliseconds
	place            int32  // position in the priority queue that holds the job
	priority         int16
	runs, tries      int16
	state            state
	in               listKind
}

// details are the fields that most jobs do not need before their first run.
type details struct {
	worker        name
	output        Ref
	extras        *extras // nil means all fields are zero; access through viewExtras and editExtras
	grant         *grant  // nil unless the job's latest LEASE had a request id
	token         uint64
	reportedToken uint64 // token of the last accepted DONE, FAIL or SNOOZE; identifies repeats
	due           int64
	started       int64  // start of the latest run; 0 before version 4
	timeout       uint32 // time limit of a run, in milliseconds
	unconfirmed   bool   // the final try is counted in runs, but no worker has confirmed starting it
	rescheduled   bool   // an operator set the due time, and the job has not been leased since
	snoozed       bool   // the job gets a new rank when it next becomes ready
	retrying      bool   // the job is in the sets of jobs that wait for a retry; not stored
}

// extras are the fields that a stored job needs only if it fails, snoozes or replaces another.
type extras struct {
	memory       [fixedValues][]byte // payload and output, if they are not in storage
	errors       []runError          // oldest first
	failingSince int64
	request      uint64 // hash of the REPLACE request that created the job; see replaceKey
	rank         uint64 // 0 until the job wakes from a snooze; see job.rank
}

var noExtras extras

// viewExtras returns the job's extras for reading. The caller must not modify them.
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

// rank orders ready jobs of equal priority. It is the job's index or, if the job has been snoozed,
// the later sequence number that it was assigned when it last woke.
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
	j.details = nil
	if d != (details{}) {
		*j.edit() = d
	}
}

// name is an interned worker name or failure reason. It is half the size of a string header.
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

// newJob converts r to a job. It does not copy the payload or any output.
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

// record converts the job to a wire.Record without payload, output and errors.
func (j *job) record(queue string) wire.Record {
	d := j.view()
	r := wire.Record{
		Job: wire.Job{
			ID: j.id, Queue: queue, Priority: int(j.priority), Due: fromMillis(d.due), Tries: int(j.tries),
			Backoff: duration(int64(j.backoff)), Timeout: duration(int64(d.timeout)),
		},
		State: names[j.state], Index: j.index, Token: d.token, Runs: int(j.runs), Worker: d.worker.String(),
		Submitted: fromMillis(j.submitted), Started: fromMillis(d.started), Ended: fromMillis(j.ended), FailingSince: fromMillis(j.viewExtras().failingSince),
	}
	if j.state == running {
		r.Until = fromMillis(j.at)
	}
	return r
}

// fromMillis converts Unix milliseconds to a time. It returns the zero time for 0.
func fromMillis(ms int64) time.Time {
	if ms == 0 {
		return time.Time{}
	}
	return time.UnixMilli(ms)
}

// setState sets a job's state and updates the counts and indexes that depend on it.
func (s *State) setState(j *job, to state) {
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
	j.state = to
	if !j.hasEnded() {
		j.ended = 0
	}
	if from == running {
		s.freeSlot(q)
	}
}

// queue is a named job queue. It is deleted when its last job is removed.
type queue struct {
	wire.Queue   // here Waiting includes delayed jobs
	ready        priorityQueue
	readySince   timeSet // when each job in ready became ready
	largest      int     // bounds the replySize of the jobs in ready
	retrying     indexSet
	failingSince timeSet // when each job in retrying began to fail
	byState      stateIndex
	jobs         int
	served       uint64 // token of the queue's latest lease; 0 before version 3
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
