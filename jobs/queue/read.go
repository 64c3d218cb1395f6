package queue

import (
	"slices"
	"sort"
	"strings"
	"time"

	"github.com/fdengine/fullduplex/jobs/wire"
)

// Get returns the job, or nil. Its payload and output are the State's: read only.
func (s *State) Get(id string) *wire.Record {
	if j := s.find(id); j != nil {
		r := s.read(j, true)
		return &r
	}
	return nil
}

// read returns a job's record. Unless it is full, it has no payload and only the end of the output.
func (s *State) read(j *job, full bool) wire.Record {
	r, skip := j.record(j.queue.Name), 0
	if full {
		r.Payload, _ = j.load(s.storage, nil, payload, 0) // see Storage for the errors
	} else {
		skip = max(0, j.size(output)-wire.ListOutput)
	}
	r.Output, _ = j.load(s.storage, nil, output, skip)
	return r
}

// Len returns the number of jobs, including ended ones that are still retained.
func (s *State) Len() int { return s.len() }

// Time returns the time of the latest entry, or the zero time.
func (s *State) Time() time.Time { return moment(s.now) }

// Size is about how many bytes a Snapshot writes, payloads and outputs aside.
func (s *State) Size() int { return 200 * s.len() }

// maxLook is how many jobs one List looks at.
const maxLook = 100_000

// List returns a page, as wire describes it.
func (s *State) List(q wire.List) (p wire.Page) {
	if q.Count == 0 {
		q.Count = 100
	}
	from := sort.Search(len(s.jobs), func(i int) bool { return s.jobs[i].index > q.After })
	size := 0
	for i, j := range s.jobs[from:] {
		if len(p.Jobs) == q.Count || i == maxLook || size > maxLeased {
			p.Next = s.jobs[from+i-1].index
			break
		}
		if j.state == forgotten || q.Queue != "" && j.queue.Name != q.Queue || q.State != "" && names[j.state] != q.State {
			continue
		}
		r := s.read(j, q.Full)
		size += len(r.Payload) + len(r.Output)
		p.Jobs = append(p.Jobs, r)
	}
	return p
}

// Last is the highest index given so far.
func (s *State) Last() uint64 { return s.last }

// Ready reports whether a lease of that queue would get a job.
func (s *State) Ready(name string) bool { return s.readyQueue(name) != nil }

// Queues returns the queues that have jobs or are paused, by name.
func (s *State) Queues() []wire.Queue {
	all := make([]wire.Queue, 0, len(s.queues))
	for _, q := range s.queues {
		w := q.Queue
		w.Waiting, w.Delayed = q.ready.len(), q.Waiting-q.ready.len()
		if w.Waiting > 0 {
			w.Oldest = moment(q.ready.first().at)
		}
		all = append(all, w)
	}
	for name := range s.paused {
		if s.queues[name] == nil {
			all = append(all, wire.Queue{Name: name})
		}
	}
	slices.SortFunc(all, func(a, b wire.Queue) int { return strings.Compare(a.Name, b.Name) })
	return all
}
