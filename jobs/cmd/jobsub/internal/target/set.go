package target

import (
	"context"
	"fmt"
	"iter"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/fdengine/fullduplex/internal/framework"
	"github.com/fdengine/fullduplex/internal/queueset"
	"github.com/fdengine/fullduplex/jobs/cmd/jobsub/internal/state"
	"github.com/fdengine/fullduplex/jobs/cmd/jobsub/internal/submit"
)

// This file has what a target needs to fill many queues of a set.

// setQueues are the queues of a load, in all its runs. The goroutine that submits owns it, except for the atomic fields.
type setQueues struct {
	all    []*setQueue // the first is the target's own
	byName map[string]*setQueue
	marks  bool // the queues may be read back, so each needs a mark

	ownIsLoaded bool // a run has had a job for the target's own queue
	expected    int  // Options.Queues
	named       bool // a job of this run has named its queue

	added atomic.Int64 // the jobs that this run has stored

	// The last measurement of the backlog: its result less added, and how long it stands in for a new one.
	surplus    int64
	validUntil time.Time
}

// setQueue is one of them.
type setQueue struct {
	*framework.Queue
	mark string // like server.mark
	used bool   // this run has prepared it

	mayHaveJobs atomic.Bool // it was not found empty since it last got a job, or was prepared for one
}

// HasSet reports whether one of specs is a set of queues, or one of its queues.
func HasSet(specs []string) bool {
	return slices.ContainsFunc(specs, func(text string) bool {
		t := TaskOf(text)
		return t != nil && t.Framework == framework.Stream
	})
}

// HasManyQueues reports whether one of specs is a whole set, which sends each job to the queue that it names.
func HasManyQueues(specs []string) bool {
	return slices.ContainsFunc(specs, func(text string) bool {
		t := TaskOf(text)
		return t != nil && t.ManyQueues
	})
}

func (t *server) hasManyQueues() bool { return t.task != nil && t.task.ManyQueues }

// openSet lists the queues of earlier runs, and announces them.
func (t *server) openSet(ctx context.Context, o Options) error {
	t.set = &setQueues{byName: map[string]*setQueue{}, marks: o.ReadBack || o.Verify, expected: o.Queues}
	t.set.add(t.task.Queue, t.mark)
	for _, earlier := range o.Evidence.Queues(t.name) {
		if earlier.Queue == t.task.Queue.Name {
			t.set.ownIsLoaded = true
			continue
		}
		q, err := t.task.Queue.Sibling(earlier.Queue)
		if err != nil {
			return fmt.Errorf("the state has the queue %.60q: %w", earlier.Queue, err)
		}
		t.set.add(q, earlier.Mark)
	}

	if resumed := o.markOf(t.name) != "" || len(t.set.all) > 1; resumed {
		t.announceEarlier(ctx)
	}
	return nil
}

func (s *setQueues) add(queue *framework.Queue, mark string) *setQueue {
	q := &setQueue{Queue: queue, mark: mark}
	s.all, s.byName[q.Name] = append(s.all, q), q
	return q
}

// announceEarlier tells the workers of each queue that has jobs, or may have, since a run can be killed before its
// announcement. If that fails, the workers find the jobs within a minute.
func (t *server) announceEarlier(ctx context.Context) {
	_ = inParallel(len(t.set.all), func(i int) error {
		q := t.set.all[i]
		jobs, err := t.sum(ctx, q.Position())
		q.mayHaveJobs.Store(jobs > 0 || err != nil)
		if isOutage(err) {
			return err
		}
		return nil
	})

	var names []string
	for _, q := range t.set.all {
		if q.mayHaveJobs.Load() {
			names = append(names, q.Name)
		}
	}
	_ = t.ordered.framework.Announce(ctx, names)
}

// find returns the queue with that name, or nil. s may be nil.
func (s *setQueues) find(name []byte) *setQueue {
	if s == nil {
		return nil
	}
	return s.byName[string(name)]
}

// noteJob records that q, which may be nil, holds a further job. It is safe for concurrent use.
func (s *setQueues) noteJob(q *setQueue) {
	if q != nil {
		q.mayHaveJobs.Store(true)
		s.added.Add(1)
	}
}

// usedSiblings returns the streams that this run has prepared, other than the target's own. s may be nil.
func (s *setQueues) usedSiblings() (keys []string) {
	if s == nil {
		return nil
	}
	for _, q := range s.all[1:] {
		if q.used {
			keys = append(keys, q.Key)
		}
	}
	return keys
}

// Prepare implements submit.Preparer.
func (t *server) Prepare(ctx context.Context, jobs iter.Seq[submit.Job]) error {
	if !t.hasManyQueues() {
		return nil
	}

	s := t.set
	known := len(s.all)
	var names, siblings []string // of the queues that are new to this run
	for job := range jobs {
		q := s.find(job.Queue)
		if q == nil {
			queue, err := t.task.Queue.Sibling(string(job.Queue))
			if err != nil { // Submit refuses the job
				continue
			}
			q = s.add(queue, "")
		}

		s.named = s.named || job.OwnQueue
		q.mayHaveJobs.Store(true)
		if q.used {
			continue
		}
		q.used, names = true, append(names, q.Name)
		if q != s.all[0] {
			siblings = append(siblings, q.Key)
		} else if !s.ownIsLoaded {
			s.ownIsLoaded = true
			t.recordQueue(q)
		}
	}
	if names == nil {
		return nil
	}

	s.validUntil = time.Time{}
	if t.volatile != nil {
		waiting, _ := t.sum(ctx, lengthsOf(siblings)) // without them, checkEviction notices less
		t.volatile.waiting += waiting
	}
	if err := t.markQueues(ctx, s.all[known:]); err != nil {
		return fmt.Errorf("%s: %w", t.name, err)
	}
	if err := t.ordered.framework.Register(ctx, names); err != nil {
		return fmt.Errorf("%s: %w", t.name, t.ordered.withRights(err, false))
	}
	return nil
}

// ManyLanes implements submit.Preparer.
func (t *server) ManyLanes() bool { return t.usesManySlots() && t.ordered.window.Grows }

// usesManySlots reports whether t, which must be connected, is a whole set on a cluster.
func (t *server) usesManySlots() bool { return t.hasManyQueues() && t.client.Engine() == nil }

// markQueues is markStart for queues that are new to the load. It also adds them to the journal.
func (t *server) markQueues(ctx context.Context, queues []*setQueue) error {
	if !t.set.marks {
		return nil
	}

	err := inParallel(len(queues), func(i int) (err error) {
		q := queues[i]
		q.mark, err = t.lastEntry(ctx, q.Key)
		switch {
		case refusal(err).Code == "WRONGTYPE": // its jobs fail, and the other queues go on
			q.mark = "0-0"
		case denied(err) && !t.verifies:
		case err != nil:
			return t.lacks(err, "XREVRANGE and XRANGE with the key "+q.Key)
		}
		return nil
	})
	if err != nil {
		t.set.forget(len(queues))
		return err
	}

	for _, q := range queues {
		t.recordQueue(q)
	}
	return nil
}

// recordQueue tells later runs that q is part of the load.
func (t *server) recordQueue(q *setQueue) {
	if t.evidence != nil {
		t.evidence.AddQueue(state.QueueMark{Target: t.name, Queue: q.Name, Mark: q.mark})
	}
}

// forget removes the last n queues, which have had no job.
func (s *setQueues) forget(n int) {
	kept := len(s.all) - n
	for _, q := range s.all[kept:] {
		delete(s.byName, q.Name)
	}
	s.all = s.all[:kept]
}

// parallelReads is how many queues are read back at a time. Each read holds a page in memory.
const parallelReads = 8

// readSet calls found with the fingerprint of each job that was added to a queue of the load after its mark.
func (t *server) readSet(ctx context.Context, found func(fingerprint []byte)) error {
	var calling sync.Mutex
	reading := make(chan struct{}, parallelReads)
	return inParallel(len(t.set.all), func(i int) error {
		reading <- struct{}{}
		defer func() { <-reading }()

		q := t.set.all[i]
		if q.mark == "" {
			return ErrNoMark
		}
		err := q.ReadBack(ctx, t.reader, q.mark, func(fingerprint []byte) {
			calling.Lock()
			defer calling.Unlock()
			found(fingerprint)
		})
		if refusal(err).Code == "WRONGTYPE" { // it has no job
			return nil
		}
		return err
	})
}

// measuringPause follows a measurement of the backlog, for each of its queues. It bounds the commands that a
// paused load costs the server.
const measuringPause = 200 * time.Microsecond

// ofLoad returns the queues for which a run has had a job.
func (s *setQueues) ofLoad() []*setQueue {
	if s.ownIsLoaded {
		return s.all
	}
	return s.all[1:]
}

// mayBeSeveral reports whether the whole load has more than one queue. A pipe that names its queues is presumed to.
func (s *setQueues) mayBeSeveral() bool {
	return len(s.ofLoad()) > 1 || s.expected > 1 || s.expected == 0 && s.named
}

// backlogOfSet returns the sum of the backlogs of the load's queues. Among several, it leaves out the paused ones,
// which would hold up the others for good. During measuringPause, it presumes that no job has left the queues.
func (t *server) backlogOfSet(ctx context.Context) (int64, error) {
	s := t.set
	added, now := s.added.Load(), time.Now()
	if now.Before(s.validUntil) {
		return s.surplus + added, nil
	}

	var queues []*setQueue
	for _, q := range s.ofLoad() {
		if q.mayHaveJobs.Swap(false) {
			queues = append(queues, q)
		}
	}
	var sum atomic.Int64
	err := inParallel(len(queues), func(i int) error {
		q := queues[i]
		var paused bool
		var asking sync.WaitGroup // shares the round trip of the counts
		if s.mayBeSeveral() {
			asking.Go(func() { paused = t.isPaused(ctx, q) })
		}
		waiting, all, err := t.backlogOf(ctx, q.Backlog(), q.Parked(now))
		asking.Wait()

		if !paused {
			sum.Add(waiting)
		}
		if all > 0 {
			q.mayHaveJobs.Store(true)
		}
		return err
	})

	s.surplus = sum.Load() - added
	s.validUntil = time.Now().Add(time.Duration(len(queues)-1) * measuringPause)
	return sum.Load(), err
}

// isPaused reports whether q is known to be paused. A user who may not ask still gets a limited backlog.
func (t *server) isPaused(ctx context.Context, q *setQueue) bool {
	n, err := t.sum(ctx, []framework.Count{{"HEXISTS", q.Key + queueset.Gate, "paused"}})
	return err == nil && n > 0
}
