package queue

import (
	"fmt"

	"github.com/cespare/xxhash/v2"

	"github.com/fdengine/fullduplex/jobs/wire"
)

// A job remembers the REPLACE that created it, so a retry is recognized for as long as the job is
// kept, however many other requests there are. If the job is replaced in turn, a receipt takes over.

// replaceKey is never 0.
func replaceKey(q *wire.Submit) uint64 {
	return xxhash.Sum64(appendText(appendText(nil, q.ID), q.Replace)) | 1
}

// replaceReceipt is longer than a request id may be, so that no client can use it as one.
func replaceReceipt(key uint64) string { return fmt.Sprintf("replace %0128x", key) }

// checkReplace returns the reply if q must not replace old, which may be nil.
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
	j.seen = max(j.seen, old.seen) // the id is still known, so the horizon stays
	s.assign(j, q.Queue)           // first, so that the queue keeps its totals
	s.remove(old)
	s.table.add(j)
}
