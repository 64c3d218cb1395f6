package queue

import (
	"cmp"
	"sort"

	"github.com/fdengine/fullduplex/jobs/wire"
)

// bulk runs one step of a bulk retry or cancel.
func (s *State) bulk(q wire.Bulk) wire.Progress {
	change := s.retry
	if q.Cancel {
		change = s.cancel
	} else {
		q.State = wire.Failed
	}
	p, visited := wire.Progress{Last: cmp.Or(q.Last, s.last)}, 0
	from := sort.Search(len(s.jobs), func(i int) bool { return s.jobs[i].index > q.After })
	for _, j := range s.jobs[from:] {
		switch {
		case j.index > p.Last:
			return p
		case j.state == forgotten: // must not count: a replica restored from a snapshot lacks it
			continue
		case p.Changed == bulkChanges || visited == bulkVisits:
			p.Next = j.index - 1
			return p
		}
		visited++
		if j.matches(q.Filter) && change(j.id) == nil {
			p.Changed++
		}
	}
	return p
}

func (j *job) matches(f wire.Filter) bool {
	return (f.Queue == "" || f.Queue == j.queue.Name) && (f.State == names[j.state] || f.State == "" && !j.hasEnded())
}
