package queue

import (
	"fmt"

	"github.com/cespare/xxhash/v2"

	"github.com/fdengine/fullduplex/jobs/wire"
)

// A job records the REPLACE that created it, so a retry of that request is recognized for as long
// as the job is kept, regardless of other traffic. If the job is itself replaced, the reply to the
// earlier REPLACE is stored in State.receipts instead.

// replaceKey returns a nonzero hash that identifies a REPLACE request.
func replaceKey(q *wire.Submit) uint64 {
	return xxhash.Sum64(appendText(appendText(nil, q.ID), q.Replace)) | 1
}

// replaceReceipt returns the key under which the reply to a REPLACE is stored. The key is longer
// than any valid request id, so it cannot collide with a client's.
func replaceReceipt(key uint64) string { return fmt.Sprintf("replace %0128x", key) }

// checkReplace returns the refusal for q, or nil if q may replace old. old may be nil.
func (s *State) checkReplace(old *job, q *wire.Submit, sum uint64) error {
	key := replaceKey(q)
	switch reply, superseded := s.receipts[replaceReceipt(key)]; {
	case superseded:
		return wire.ReadOK([]byte(reply))
	case old == nil:
	case old.viewExtras().request == key:
		return old.duplicate(sum)
	case !old.hasEnded():
		return wire.Refuse(wire.Conflict, "only a job that has ended can be replaced, this one is %s", names[old.state])
	}
	return nil
}

// replace adds j, in place of the job that has its id, if any.
func (s *State) replace(j *job, q *wire.Submit) {
	j.editExtras().request = replaceKey(q)
	old := s.willChange(s.find(q.ID))
	if old == nil {
		s.add(j, q.Queue)
		return
	}
	if key := old.viewExtras().request; key != 0 {
		s.remember(replaceReceipt(key), string(wire.AppendError(nil, old.duplicate(old.hash))))
	}
	j.seen = max(j.seen, old.seen) // the new job inherits this time, so the id need not count as forgotten
	s.assign(j, q.Queue)           // do this first: removing the old job could delete the queue and its totals
	s.remove(old)
	s.table.add(j)
}
