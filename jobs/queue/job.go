package queue

import (
	"time"

	"github.com/fdengine/fullduplex/jobs/wire"
)

// job is a wire.Record in half the room: there may be millions, and a node that starts makes them
// all.
//
// It is in one line at any time: in that of its queue when a worker may have it, else in timers.
//
//	waiting  timers until it is due, then the queue's
//	running  timers: the lease ends
//	ended    timers: it is forgotten
type job struct {
	id, worker string
	values
	queue        *queue
	in           *line
	grant        *grant // nil unless its latest LEASE had an id
	index, token uint64
	spoken       uint64 // the token whose DONE or FAIL was the last one taken
	hash         uint64 // of queue and payload
	due          int64
	at           int64  // when its timer ends; in its queue, since when it is there
	seen         int64  // the later of its SINCE and its end; 0 in version 1
	backoff      int32  // in milliseconds
	timeout      uint32 // of a run, in milliseconds
	place        int32  // in that line
	priority     int16
	runs, tries  int16
	state        state
	unconfirmed  bool // its last try is counted in runs, but no worker has begun it
}

func (j *job) hasEnded() bool { return j.state >= done }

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

// newJob ignores the payload and output of r.
func newJob(r *wire.Record) *job {
	return &job{
		id: r.ID, worker: r.Worker, index: r.Index, token: r.Token,
		due: wire.Millis(r.Due), backoff: int32(r.Backoff.Milliseconds()), priority: int16(r.Priority),
		runs: int16(r.Runs), tries: int16(r.Tries), timeout: uint32(r.Timeout.Milliseconds()),
	}
}

// record omits the payload and output.
func (j *job) record(queue string) wire.Record {
	r := wire.Record{
		Job: wire.Job{
			ID: j.id, Queue: queue, Priority: int(j.priority), Due: moment(j.due), Tries: int(j.tries),
			Backoff: duration(int64(j.backoff)), Timeout: duration(int64(j.timeout)),
		},
		State: names[j.state], Index: j.index, Token: j.token, Runs: int(j.runs), Worker: j.worker,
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

// become changes the state and the counts that belong to it.
func (j *job) become(to state) {
	j.queue.count(j.state, -1)
	j.queue.count(to, 1)
	j.state = to
}

// queue is removed with its last job.
type queue struct {
	wire.Queue // Waiting counts the delayed ones, too
	ready      line
	jobs       int
	served     uint64 // the token of its latest lease; 0 before version 3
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
