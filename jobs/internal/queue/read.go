package queue

import (
	"cmp"
	"slices"
	"sort"
	"strings"
	"time"

	"github.com/fdengine/fullduplex/jobs/wire"
)

// Get returns the job, or nil. The caller must not modify the payload or output, which the State
// owns.
func (s *State) Get(id string) *wire.Record { return s.BeginGet(id)() }

// BeginGet is [State.Get] in two steps. finish loads from the [Storage] and does not use the State,
// which may change meanwhile. The caller must keep the Storage from reclaiming space until finish
// returns.
func (s *State) BeginGet(id string) (finish func() *wire.Record) {
	j := s.find(id)
	if j == nil {
		return func() *wire.Record { return nil }
	}
	r := &recordLoader{storage: s.storage}
	r.add(j, true)
	return func() *wire.Record { return &r.load()[0] }
}

// GetBrief returns the job without payload and output, or nil. It does not use the [Storage].
func (s *State) GetBrief(id string) *wire.Record {
	j := s.find(id)
	if j == nil {
		return nil
	}
	return new(j.record(j.queue.Name))
}

// Len returns the number of jobs, including ended ones that are still retained.
func (s *State) Len() int { return s.len() }

// Time returns the time of the latest entry, or the zero time.
func (s *State) Time() time.Time { return fromMillis(s.now) }

// Size estimates the bytes that a Snapshot writes, excluding payloads and outputs.
func (s *State) Size() int { return 200 * s.len() }

// List returns the page of jobs that q selects. It visits only the jobs that it returns.
func (s *State) List(q wire.List) wire.Page { return s.BeginList(q)() }

// BeginList is [State.List] in two steps, like [State.BeginGet].
func (s *State) BeginList(q wire.List) (finish func() wire.Page) { return s.beginList(q, false) }

// BeginListNoOutput is [State.BeginList] without the outputs of the jobs.
func (s *State) BeginListNoOutput(q wire.List) (finish func() wire.Page) { return s.beginList(q, true) }

func (s *State) beginList(q wire.List, noOutput bool) (finish func() wire.Page) {
	r := &recordLoader{storage: s.storage, noOutput: noOutput}
	matches := s.listed(q)
	count := cmp.Or(q.Count, 100)
	step := matches.next
	if q.Newest {
		step = matches.previous
	}
	var next uint64
	for at, rest := step(q.After), s.jobs; at != 0; at = step(at) {
		if len(r.records) == count || r.size > maxLeased {
			next = rest[0].index
			break
		}
		if len(r.records) == cap(r.records) { // grow in large steps, since a page tends to have very few jobs or the maximum
			r.records = slices.Grow(r.records, min(count-len(r.records), 1+32*len(r.records)))
		}
		if q.Newest {
			rest = s.jobs
		}
		rest = seek(rest, at)
		r.add(rest[0], q.Full)
	}
	return func() wire.Page { return wire.Page{Jobs: r.load(), Next: next} }
}

func (s *State) listed(q wire.List) *indexSet {
	switch {
	case !q.Retrying:
		return s.selected(q.Queue, q.State)
	case q.Queue == "":
		return &s.retrying
	case s.queues[q.Queue] != nil:
		return &s.queues[q.Queue].retrying
	}
	return new(indexSet)
}

// selected returns the indexes of a queue's jobs in the named state. An empty queue or state name
// selects all. An unknown state name matches no job.
func (s *State) selected(queue string, name wire.State) *indexSet {
	if is := slices.Index(names[:], name); is >= 0 {
		return s.matching(queue, state(is))
	}
	return new(indexSet)
}

// seek returns the suffix of jobs that starts at the given job index. Its cost is logarithmic in
// the number of jobs skipped.
func seek(jobs []*job, index uint64) []*job {
	end := 1
	for end < len(jobs) && jobs[end].index < index {
		end *= 2
	}
	jobs = jobs[end/2:]
	return jobs[sort.Search(min(end-end/2, len(jobs)), func(i int) bool { return jobs[i].index >= index }):]
}

// Last returns the highest number issued so far from the sequence that job indexes and lease tokens
// share.
func (s *State) Last() uint64 { return s.last }

// Ready reports whether a lease of that queue would get a job.
func (s *State) Ready(name string) bool { return s.readyQueue(name) != nil }

// Queues returns the queues that have jobs or limits, or are paused, sorted by name.
func (s *State) Queues() []wire.Queue { return s.BeginQueues()() }

// BeginQueues is [State.Queues] in two steps. finish sorts the result and does not use the State.
func (s *State) BeginQueues() (finish func() []wire.Queue) {
	all := make([]wire.Queue, 0, len(s.queues))
	for _, q := range s.queues {
		w := q.Queue
		w.Waiting, w.Delayed = q.ready.len(), q.Waiting-q.ready.len()
		w.Oldest, w.FailingSince = fromMillis(q.readySince.earliest()), fromMillis(q.failingSince.earliest())
		all = append(all, w)
	}
	for name := range s.paused {
		if s.queues[name] == nil {
			all = append(all, wire.Queue{Name: name})
		}
	}
	for name := range s.limits {
		if s.queues[name] == nil && !s.paused[name] {
			all = append(all, wire.Queue{Name: name})
		}
	}
	for i := range all {
		if l := s.limits[all[i].Name]; l != nil {
			all[i].Limits = l.QueueLimits
		}
	}
	return func() []wire.Queue {
		slices.SortFunc(all, func(a, b wire.Queue) int { return strings.Compare(a.Name, b.Name) })
		return all
	}
}
