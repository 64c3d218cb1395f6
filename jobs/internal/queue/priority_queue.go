package queue

import (
	"container/heap"
	"slices"
	"sort"
)

// priorityQueue is a priority queue of jobs. Most jobs arrive in order and go into a sorted slice, where
// they are added and removed in constant time. The others go into a heap, which costs a cache miss
// per level in a large backlog.
//
// job.place holds the job's position in the heap, or the bitwise complement of its position in
// sorted.
type priorityQueue struct {
	sorted []*job // removed jobs leave nil; sorted[head] and the last element are never nil
	head   int
	holes  int
	heap   jobHeap
}

func newPriorityQueue(less func(a, b *job) bool) priorityQueue {
	return priorityQueue{heap: jobHeap{less: less}}
}

// before reports whether a is leased before b: higher priority first, then lower rank.
func before(a, b *job) bool {
	return a.priority > b.priority || a.priority == b.priority && a.rank() < b.rank()
}

func earlier(a, b *job) bool {
	return a.at < b.at || a.at == b.at && a.index < b.index
}

func (l *priorityQueue) len() int { return len(l.sorted) - l.holes + l.heap.Len() }

// first returns the job that sorts first. l must not be empty.
func (l *priorityQueue) first() *job {
	if len(l.sorted) == 0 || l.heap.Len() > 0 && l.heap.less(l.heap.jobs[0], l.sorted[l.head]) {
		return l.heap.jobs[0]
	}
	return l.sorted[l.head]
}

// visitFirst calls visit for the first n jobs, in order. l must have that many.
func (l *priorityQueue) visitFirst(n int, visit func(*job)) {
	var frontier []*job // the heap's unvisited jobs that have no unvisited parent, in order
	expose := func(place int) {
		if place < l.heap.Len() {
			j := l.heap.jobs[place]
			frontier = slices.Insert(frontier, sort.Search(len(frontier), func(i int) bool { return l.heap.less(j, frontier[i]) }), j)
		}
	}
	expose(0)
	for sorted := l.sorted[l.head:]; n > 0; n-- {
		for len(sorted) > 0 && sorted[0] == nil {
			sorted = sorted[1:]
		}
		var j *job
		if len(sorted) == 0 || len(frontier) > 0 && l.heap.less(frontier[0], sorted[0]) {
			j, frontier = frontier[0], frontier[1:]
			expose(2*int(j.place) + 1)
			expose(2*int(j.place) + 2)
		} else {
			j, sorted = sorted[0], sorted[1:]
		}
		visit(j)
	}
}

func (l *priorityQueue) add(j *job) {
	if n := len(l.sorted); n > 0 && l.heap.less(j, l.sorted[n-1]) {
		heap.Push(&l.heap, j)
		return
	}
	j.place, l.sorted = ^int32(len(l.sorted)), append(l.sorted, j)
}

func (l *priorityQueue) remove(j *job) {
	if j.place >= 0 {
		heap.Remove(&l.heap, int(j.place))
		return
	}
	l.sorted[^j.place] = nil
	l.holes++
	if l.holes > len(l.sorted)*3/4 {
		l.compact()
		return
	}
	for l.sorted[l.head] == nil {
		l.head++
	}
	for l.sorted[len(l.sorted)-1] == nil {
		l.sorted, l.holes = l.sorted[:len(l.sorted)-1], l.holes-1
	}
}

func (l *priorityQueue) compact() {
	kept := make([]*job, 0, len(l.sorted)-l.holes)
	for _, j := range l.sorted[l.head:] {
		if j != nil {
			j.place, kept = ^int32(len(kept)), append(kept, j)
		}
	}
	l.sorted = kept
	l.head = 0
	l.holes = 0
}

// update calls change for each job, in any order, and sorts them again.
func (l *priorityQueue) update(change func(*job)) {
	all := slices.Concat(l.sorted[l.head:], l.heap.jobs)
	*l = newPriorityQueue(l.heap.less)
	for _, j := range all {
		if j != nil {
			change(j)
			l.add(j)
		}
	}
}

// jobHeap is a heap.Interface.
type jobHeap struct {
	jobs []*job
	less func(a, b *job) bool
}

func (h *jobHeap) Len() int           { return len(h.jobs) }
func (h *jobHeap) Less(a, b int) bool { return h.less(h.jobs[a], h.jobs[b]) }

func (h *jobHeap) Swap(a, b int) {
	h.jobs[a], h.jobs[b] = h.jobs[b], h.jobs[a]
	h.jobs[a].place, h.jobs[b].place = int32(a), int32(b)
}

func (h *jobHeap) Push(x any) {
	j := x.(*job)
	j.place, h.jobs = int32(len(h.jobs)), append(h.jobs, j)
}

func (h *jobHeap) Pop() any {
	last := len(h.jobs) - 1
	j := h.jobs[last]
	h.jobs[last] = nil
	h.jobs = h.jobs[:last]
	return j
}

// listKind identifies the priority queue that holds a job.
type listKind uint8

const (
	noList      listKind = iota
	readyList            // the ready list of the job's queue
	delayedList          // the lists of timers; see timers
	runningList
	endedList
)

func (s *State) listOf(j *job) *priorityQueue {
	if j.in == readyList {
		return &j.queue.ready
	}
	return s.timersOf(j.in)
}

// move removes the job from its current priority queue, sets its time to at, and inserts it into
// the priority queue given by to, which may be the same one.
func (s *State) move(j *job, to listKind, at int64) {
	if j.in != noList {
		s.listOf(j).remove(j)
	}
	if j.in == readyList {
		j.queue.readySince.remove(j.at)
	}
	j.in, j.at = to, at
	if to == endedList {
		j.at -= s.outages
	}
	if to != noList {
		s.listOf(j).add(j)
	}
	if to == readyList {
		j.queue.readySince.add(at)
		if size := j.replySize(); size > j.queue.largest || j.queue.ready.len() == 1 {
			j.queue.largest = size
		}
	}
}
