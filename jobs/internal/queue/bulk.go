package queue

import (
	"cmp"
	"math"

	"github.com/fdengine/fullduplex/jobs/wire"
)

// bulk runs one step of a bulk retry or cancel. It visits only matching jobs. Every replica must
// end the step at the same job, so a step ends after bulkChanges changes, or once its range covers
// bulkVisits jobs, matching or not.
func (s *State) bulk(q wire.Bulk) wire.Progress {
	change := s.retry
	if q.Cancel {
		change = s.cancel
	} else {
		q.State = wire.Failed
	}
	const none = math.MaxUint64
	first, second := s.selected(q.Queue, q.State), new(indexSet)
	if q.State == "" {
		first, second = s.matching(q.Queue, waiting), s.matching(q.Queue, running)
	}
	p, all := wire.Progress{Last: cmp.Or(q.Last, s.last)}, &s.byState[anyState]
	stop := cmp.Or(all.skip(q.After, bulkVisits), none) // the first job of the next step
	for at, rest := q.After, s.jobs; ; {
		at = min(cmp.Or(first.next(at), none), cmp.Or(second.next(at), none))
		if at >= stop || at > p.Last {
			break
		}
		rest = seek(rest, at)
		if change(rest[0].id) != nil {
			continue
		}
		p.Changed++
		if p.Changed == bulkChanges {
			stop = cmp.Or(all.next(at), none)
		}
	}
	if stop != none && stop <= p.Last {
		p.Next = stop - 1
	}
	return p
}
