// Package queue implements jobd's replicated state machine: jobs, priority queues, leases,
// deduplication and retention. It is deterministic: it reads no clock and does no I/O except to
// load from a [Storage], so nodes that apply the same log entries have the same state and replies.
//
// A [State] is not safe for concurrent use.
package queue

import (
	"fmt"

	"github.com/cespare/xxhash/v2"

	"github.com/fdengine/fullduplex/jobs/wire"
)

// State holds all jobs and queues. Internally, times are in Unix milliseconds.
type State struct {
	counters
	controls
	limiter
	table
	grants map[string]*grant
	queues map[string]*queue
	timers timers
	events []wire.Event

	captures   captures
	byState    stateIndex
	retrying   indexSet
	unfinished int // waiting and running jobs

	storage Storage  // nil if payloads and outputs are kept in memory
	bytes   [2]int64 // total size of all payloads, and of all outputs

	entry       currentEntry
	replyLimit  func(id string) int // see LimitReplies
	loaded      [fixedValues][]byte // reused buffers for loading a payload and an output into a reply
	entryLeased int                 // total size in bytes of the jobs leased by the log entry being applied
}

// counters are the scalar fields of a State.
type counters struct {
	version int
	now     int64  // time of the latest entry; may move backward
	last    uint64 // highest number issued as an index, token or rank
	horizon int64  // no deleted job was first sent after this time; see mayBeForgotten
	rewound int64  // if the clock was set back, horizon may be too high, but no higher than this time
	outages int64  // total length of the outages, which an ended job's at field omits; not stored
}

// New returns an empty State that keeps payloads and outputs in memory.
func New() *State { return NewStored(nil) }

// NewStored returns an empty State for [State.ApplyStored].
func NewStored(storage Storage) *State {
	return &State{
		storage:  storage,
		counters: counters{version: 1}, controls: newControls(), limiter: newLimiter(), timers: newTimers(),
		table: newTable(0), queues: map[string]*queue{}, grants: map[string]*grant{},
	}
}

// Apply executes the requests in a log entry and appends their replies to dst. An error means that
// the entry is unreadable, for example because a later version wrote it. The node must then stop,
// or it would diverge from the other replicas. Apply does not retain entry.
func (s *State) Apply(dst, entry []byte) ([]byte, error) {
	return s.ApplyStored(dst, entry, Ref{}, false)
}

func (s *State) apply(dst, entry []byte) ([]byte, error) {
	h, r, err := readHeader(entry)
	if err != nil {
		return dst, err
	}
	if h.Version > s.version {
		s.upgrade(h.Version)
	}
	if h.Resume {
		s.resume(h.Now.UnixMilli())
	}
	s.setTime(h.Now.UnixMilli())
	s.entryLeased = 0
	s.fireTimers()
	for r.More() {
		frame, err := r.Raw()
		if err != nil {
			return dst, err
		}
		q, err := wire.ParseRequest(frame)
		if err != nil {
			return dst, err
		}
		if dst, err = s.run(dst, q); err != nil {
			return dst, err
		}
	}
	return dst, nil
}

// run executes one request and appends its reply to dst.
func (s *State) run(dst []byte, q wire.Request) ([]byte, error) {
	var err error
	var reason string
	if outer, ok := q.(wire.WithReason); ok {
		q, reason = outer.Request, outer.Reason
	}
	switch q := q.(type) {
	case wire.Submit:
		var index uint64
		if index, err = s.submit(q); err == nil {
			return wire.AppendIndex(dst, index), nil
		}
	case wire.Lease:
		return s.answerLease(dst, wire.LeaseNext{LeaseOnce: wire.LeaseOnce{Lease: q}}), nil
	case wire.LeaseOnce:
		return s.answerLease(dst, wire.LeaseNext{LeaseOnce: q}), nil
	case wire.LeaseNext:
		if q.Finish != nil && !s.Granted(q.ID) {
			err = s.finish(*q.Finish, byBackoff, reason)
		}
		if err == nil {
			return s.answerLease(dst, q), nil
		}
	case wire.Renew:
		err = s.renew(q)
	case wire.Finish:
		err = s.finish(q, byBackoff, reason)
	case wire.Abort:
		err = s.finish(wire.Finish{ID: q.ID, Token: q.Token, Failed: true, Output: q.Output}, noRetry, reason)
	case wire.FailAfter:
		err = s.finish(wire.Finish{ID: q.ID, Token: q.Token, Failed: true, Output: q.Output}, q.Delay.Milliseconds(), reason)
	case wire.Snooze:
		err = s.snooze(q)
	case wire.Reschedule:
		return s.onceOK(dst, q.RequestID, func() error { return s.reschedule(q) }), nil
	case wire.Limit:
		return s.onceOK(dst, q.RequestID, func() error { return s.setLimits(q) }), nil
	case wire.SetLimits:
		return s.changeLimits(dst, q), nil
	case wire.CancelOnce:
		return s.onceOK(dst, q.RequestID, func() error { return s.cancel(q.ID) }), nil
	case wire.Cancel:
		err = s.cancel(q.ID)
	case wire.Retry:
		err = s.retry(q.ID)
	case wire.RetryOnce:
		return s.onceOK(dst, q.RequestID, func() error { return s.retry(q.ID) }), nil
	case wire.Pause:
		return s.onceOK(dst, q.RequestID, func() error { return s.pause(q) }), nil
	case wire.Retain:
		return s.onceOK(dst, q.RequestID, func() error { s.retain(q.Retention); return nil }), nil
	case wire.Bulk:
		return s.once(dst, q.RequestID, func() ([]byte, error) { return wire.AppendProgress(nil, s.bulk(q)), nil }), nil
	default:
		return dst, fmt.Errorf("%T cannot be stored in a log entry", q)
	}
	if err != nil {
		return wire.AppendError(dst, err), nil
	}
	return wire.AppendOK(dst), nil
}

// Events returns the events since the last call, for delivery to clients that sent JOIN.
func (s *State) Events() []wire.Event {
	events := s.events
	s.events = nil
	return events
}

// fireTimers fires the expired timers: delayed jobs become ready, leases expire, and ended jobs are
// forgotten. Many timers can be due after a long gap, so one entry fires at most timersPerEntry.
func (s *State) fireTimers() {
	for range timersPerEntry {
		first, at := s.firstTimer()
		if first == nil || at > s.now {
			return
		}
		switch j := s.willChange(first); {
		case j.state == waiting:
			s.ready(j)
		case j.state != running:
			s.forget(j)
		default:
			s.expire(j)
		}
	}
}

// ready makes the job available for leasing.
func (s *State) ready(j *job) {
	if j.view().snoozed { // move it to the back, or jobs that snooze repeatedly could starve the others
		s.last++
		j.edit().snoozed, j.editExtras().rank = false, s.last
	}
	s.setState(j, waiting)
	if j.queue.ready.len() == 0 && !s.paused[j.queue.Name] {
		s.events = append(s.events, wire.Event{Kind: wire.Work, Queue: j.queue.Name})
	}
	s.move(j, readyList, s.now)
}

// readyAt makes the job ready at due, or immediately if due has passed.
func (s *State) readyAt(j *job, due int64) {
	if due > s.now {
		s.setTimer(j, waiting, due)
	} else {
		s.ready(j)
	}
}

// setTimer sets the job's state and starts a timer that expires at the given time.
func (s *State) setTimer(j *job, to state, at int64) {
	s.setState(j, to)
	s.move(j, j.timerList(), at)
}

// end moves the job to a final state (done, failed or canceled) and starts its retention period. It
// drops the payload unless the job failed, because only a failed job can run again.
func (s *State) end(j *job, to state) {
	if j.view().token != 0 { // avoid allocating details: canceling a backlog must not use more memory
		j.edit().token = 0
	}
	if to != failed {
		s.setValue(j, payload, nil)
	}
	if s.version >= 2 {
		j.seen = max(j.seen, s.now)
	}
	if to == done {
		s.setFailingSince(j, 0)
	}
	j.ended = s.stamp()
	s.setTimer(j, to, s.now+s.retention(to))
	s.events = append(s.events, wire.Event{Kind: wire.End, Queue: j.queue.Name, ID: j.id, State: names[to], Output: s.value(nil, j, output)})
}

func (s *State) forget(j *job) {
	s.horizon = max(s.horizon, j.seen)
	s.remove(j)
}

// remove deletes an ended job. It also deletes the job's queue if no jobs remain in it.
func (s *State) remove(j *job) {
	s.detach(j)
	for which := range j.values() {
		s.setValue(j, which, nil)
	}
	s.setState(j, forgotten)
	s.move(j, noList, 0)
	j.queue.jobs--
	if j.queue.jobs == 0 {
		delete(s.queues, j.queue.Name)
	}
	s.table.forget(j)
}

// add registers a new job with the named queue and the job table. It does not make the job ready or
// start a timer.
func (s *State) add(j *job, name string) {
	s.assign(j, name)
	s.table.add(j)
}

// assign makes the job a member of a queue, which it creates if necessary.
func (s *State) assign(j *job, name string) {
	j.queue = s.queues[name]
	if j.queue == nil {
		j.queue = &queue{Queue: wire.Queue{Name: name}, ready: newPriorityQueue(before)}
		s.queues[name] = j.queue
	}
	j.queue.jobs++
}

// hash returns a hash of the job's queue name and payload, which distinguishes a duplicate submit
// from a different job with the same id.
func hash(j *wire.Job) uint64 {
	return xxhash.Sum64(j.Payload) ^ xxhash.Sum64String(j.Queue)*3
}
