package queue

import (
	"slices"

	"github.com/fdengine/fullduplex/jobs/wire"
)

// runError is a compact wire.RunError. Its output is stored in the same way as the job's payload
// and output.
type runError struct {
	at     int64
	run    int
	worker name
	reason name
	output Ref
	memory *[]byte // holds the output if it is not in storage (output.Segment is 0)
}

// stamp returns the timestamp to record in a job's history. Before cluster version 4 it returns 0,
// so that an old log replays to the same state.
func (s *State) stamp() int64 {
	if s.version < 4 {
		return 0
	}
	return s.now
}

// countFailure records that the job's latest run has failed. A stored output stays on disk.
func (s *State) countFailure(j *job, output []byte, reason string) {
	j.queue.Failures++
	if s.version < 4 {
		return
	}
	x := j.editExtras()
	if j.runs == 1 && x.failingSince == 0 { // first failure; for a job that failed before version 4, the time stays unknown (0)
		s.setFailingSince(j, s.now)
	}
	if len(x.errors) == maxErrors {
		s.setValue(j, fixedValues, nil)
		x.errors = slices.Delete(x.errors, 0, 1)
	}
	x.addError(runError{at: s.now, run: int(j.runs), worker: j.view().worker, reason: intern(reason)})
	s.setValue(j, j.values()-1, output[max(0, len(output)-errorSize):])
}

// addError appends e without allocating spare capacity, since every job in a backlog may fail.
func (x *extras) addError(e runError) {
	if len(x.errors) == cap(x.errors) {
		x.errors = append(make([]runError, 0, len(x.errors)+1), x.errors...)
	}
	x.errors = append(x.errors, e)
}

// errors returns the job's errors starting at position first, without their outputs.
func (j *job) errors(first int) (all []wire.RunError) {
	for _, e := range j.viewExtras().errors[first:] {
		all = append(all, wire.RunError{Run: e.run, At: fromMillis(e.at), Worker: e.worker.String(), Reason: e.reason.String()})
	}
	return all
}

// setFailingSince sets the start of the job's series of failures, which removes the job from the
// retrying sets. The caller must then set the job's state, which adds it back if needed.
func (s *State) setFailingSince(j *job, at int64) {
	if j.viewExtras().failingSince != at {
		s.setRetrying(j, false)
		j.editExtras().failingSince = at
	}
}

// hasFailedTry reports whether the job has used up at least one try. The result is valid only for a
// job that is entering the waiting state.
func (j *job) hasFailedTry() bool { return int64(j.runs) > bit(j.view().unconfirmed) }

// setRetrying adds j to, or removes it from, the sets of jobs that wait for a retry. The sets are
// derived from the jobs and are not stored.
func (s *State) setRetrying(j *job, is bool) {
	if j.view().retrying == is {
		return
	}
	q, since := j.queue, j.viewExtras().failingSince
	j.edit().retrying = is
	if is {
		q.Retrying++
		s.retrying.add(j.index)
		q.retrying.add(j.index)
		q.failingSince.add(since)
	} else {
		q.Retrying--
		s.retrying.remove(j.index)
		q.retrying.remove(j.index)
		q.failingSince.remove(since)
	}
}

// timeSet is a multiset of times that finds the earliest. It ignores 0, and its zero value is empty.
type timeSet struct {
	distinct indexSet
	repeats  map[int64]int32 // number of extra occurrences of each duplicate time
}

func (t *timeSet) add(at int64) {
	switch {
	case at <= 0:
	case t.distinct.next(uint64(at-1)) != uint64(at):
		t.distinct.add(uint64(at))
	case t.repeats == nil:
		t.repeats = map[int64]int32{at: 1}
	default:
		t.repeats[at]++
	}
}

func (t *timeSet) remove(at int64) {
	switch n := t.repeats[at]; {
	case at <= 0:
	case n == 0:
		t.distinct.remove(uint64(at))
		if t.earliest() == 0 {
			t.repeats = nil // free the memory, since a map never shrinks
		}
	case n == 1:
		delete(t.repeats, at)
	default:
		t.repeats[at] = n - 1
	}
}

// earliest returns the earliest time, or 0 if the set is empty.
func (t *timeSet) earliest() int64 { return int64(t.distinct.next(0)) }
