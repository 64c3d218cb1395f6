package redis

import (
	"context"
	"errors"
	"fmt"
	"iter"
	"slices"
	"sync"

	"github.com/fdengine/fullduplex/internal/queueset"
	"github.com/fdengine/fullduplex/redis/internal/failure"
)

// queuesPerTrip is how many queues or keys share a round trip.
const queuesPerTrip = 500

// Queues yields the names of the set's queues, sorted. A queue exists from its first job until it is
// deleted. An error ends the loop.
func (w QueueWorker) Queues(ctx context.Context) iter.Seq2[string, error] {
	return func(yield func(string, error) bool) {
		names, err := w.listQueues(WithPrimary(ctx))
		if err != nil {
			yield("", err)
		}
		for _, name := range names {
			if !yield(name, nil) {
				return
			}
		}
	}
}

func (w QueueWorker) listQueues(ctx context.Context) (queues []string, _ error) {
	if err := w.validateSet(); err != nil {
		return nil, failure.NotSent(nil, err)
	}

	set := queueset.Set(w.Set)
	var names []string
	for member, err := range w.Client.ZScanIter(ctx, set.Names(), ScanArgs{}) {
		if err != nil {
			return nil, fmt.Errorf("redis: listing the queues of %q: %w", w.Set, err)
		}
		if queueset.CheckName(member.Member) == nil {
			names = append(names, member.Member)
		}
	}
	slices.Sort(names)

	// A name can precede its first job, and outlast its queue. One on an unreachable shard is listed.
	for some := range slices.Chunk(slices.Compact(names), queuesPerTrip) {
		p := w.Client.With(CallOptions{FailFast: true}).Pipeline()
		streams := make([]*Result[int64], len(some))
		for i, name := range some {
			streams[i] = p.Exists(set.Stream(name))
		}
		_ = p.Exec(ctx) // each result has its error

		for i, name := range some {
			if streams[i].Err() != nil || streams[i].Val() > 0 {
				queues = append(queues, name)
			}
		}
	}
	return queues, nil
}

// QueueStatus is the status of one queue in a set.
type QueueStatus struct {
	Queue string
	StreamStatus
}

// Statuses is like [QueueWorker.Queues], but also counts each queue's jobs, for 500 queues at a time. If it
// cannot count those of one queue, it yields that error with the queue's name, and goes on.
func (w QueueWorker) Statuses(ctx context.Context) iter.Seq2[QueueStatus, error] {
	return func(yield func(QueueStatus, error) bool) {
		names, err := w.listQueues(WithPrimary(ctx))
		if err != nil {
			yield(QueueStatus{}, err)
		}

		for some := range slices.Chunk(names, queuesPerTrip) {
			statuses, errs := make([]StreamStatus, len(some)), make([]error, len(some))
			var counting sync.WaitGroup
			for i, name := range some {
				counting.Go(func() { statuses[i], errs[i] = w.Queue(name).Status(ctx) })
			}
			counting.Wait()

			for i, name := range some {
				if !yield(QueueStatus{name, statuses[i]}, errs[i]) {
					return
				}
			}
		}
	}
}

// Queue is one queue of a set, from [QueueWorker.Queue]. Its methods work whether or not a worker runs, and a
// missing queue is no error. They are safe for concurrent use, and safe to repeat. While the queue's
// slot migrates, they may have to wait.
type Queue struct {
	set    queueset.Set
	name   string
	stream StreamWorker
	fault  error // why the methods fail, or nil
}

// Queue returns the queue with that name, or for "" the queue "default". It does no I/O.
func (w QueueWorker) Queue(name string) Queue {
	if name == "" {
		name = queueset.DefaultQueue
	}

	fault := w.validateSet()
	if err := queueset.CheckName(name); err != nil {
		fault = errors.Join(fault, fmt.Errorf("%w: the queue's name is %.60q, it %w", ErrInvalidArgument, name, err))
	}
	if fault != nil {
		fault = failure.NotSent(nil, fault)
	}
	return Queue{set: queueset.Set(w.Set), name: name, stream: w.streamWorker(name), fault: fault}
}

func (q Queue) key() string { return q.stream.Options.Stream }

// Status counts the queue's jobs. A job with a due time counts as scheduled once a worker has seen it. Set the
// workers' TTR, if they have one, for an exact Wait.
func (q Queue) Status(ctx context.Context) (StreamStatus, error) {
	if q.fault != nil {
		return StreamStatus{}, q.fault
	}
	return q.stream.Status(ctx)
}

// cancelInSet takes the stream, the set of parked jobs, the index and the dead stream, and then the group and a job's
// id. ARGV[3] is 1 if that could be an entry's id, by which a job without an id goes.
var cancelInSet = NewScript(workerPrelude + queueset.Locate + defineRemove + `local stream, index, id = KEYS[1], KEYS[3], ARGV[2]
local writable = redis.pcall('HDEL', index, '')
if failed(writable) then return refusal(writable) end
local entry, dead = locate(stream, index, KEYS[4], id)
if not entry and ARGV[3] == '1' and isJob(stream, id, nil) then entry = id end
if not entry or dead then return 0 end

local removed = remove(stream, redis.call('EXISTS', KEYS[2]) == 1 and KEYS[2], ARGV[1], entry)
if not failed(removed) then redis.call('HDEL', index, id) end
return removed`)

// Cancel atomically removes the waiting, scheduled or running job with that id, and reports whether it was there.
// It leaves a dead job. The context of a running one is canceled within a third of the TTR. It works on a full server.
//
// True does not prove that the job did not run: one that a worker has read can start and finish. A failover
// can undo a cancel. After a lost reply, whose error is fdengine.ErrMaybeExecuted, a repeat may report false.
func (q Queue) Cancel(ctx context.Context, id string) (found bool, _ error) {
	if q.fault != nil {
		return false, q.fault
	}

	entry, _ := canonicalID(id)
	keys := []string{q.key(), q.stream.parkedSet(), q.key() + queueset.Index, q.stream.DeadStream}
	cmd := cancelInSet.Eval(keys, queueset.Group, id, id != "" && entry == id)
	if ctx.Value(queueset.FailFast{}) != nil {
		cmd.FailFast()
	}
	if err := q.stream.Client.Do(ctx, RefusedWhole{cmd}); err != nil {
		return false, fmt.Errorf("redis: canceling job %.60q in %q: %w", id, q.key(), err)
	}
	return cmd.Bool()
}

// letters returns the queue's dead jobs.
func (q Queue) letters() letters {
	return letters{worker: q.stream, index: q.key() + queueset.Index, fault: q.fault}
}

// Dead yields the queue's dead jobs, oldest first, up to the last one that exists at the start. It reads them in
// pages, and the loop may requeue or delete them. An error ends it.
func (q Queue) Dead(ctx context.Context) iter.Seq2[DeadJob, error] { return q.letters().all(ctx) }

// Requeue moves the dead jobs with those ids to the end of the queue, with their ids and all their tries. It returns
// how many it has found, which can be too few after a lost connection. Each job moves atomically.
func (q Queue) Requeue(ctx context.Context, ids ...string) (int, error) {
	n, err := q.letters().settleSome(ctx, requeueLetters, ids)
	q.announceAny(ctx, n)
	return n, err
}

// RequeueAll requeues the jobs that Dead would yield. After an error, some of them may have moved.
func (q Queue) RequeueAll(ctx context.Context) (int, error) {
	n, err := q.letters().settleAll(ctx, requeueLetters)
	q.announceAny(ctx, n)
	return n, err
}

// announceAny wakes a worker if some jobs were added. If that fails, a routine check finds them.
func (q Queue) announceAny(ctx context.Context, jobs int) {
	if jobs > 0 {
		_ = announce(ctx, q.stream.Client, q.set, q.name)
	}
}

// DeleteDead removes the dead jobs with those ids, and returns how many it has found. It works on a full server.
func (q Queue) DeleteDead(ctx context.Context, ids ...string) (int, error) {
	return q.letters().settleSome(ctx, deleteLetters, ids)
}

// DeleteAllDead removes the jobs that Dead would yield.
func (q Queue) DeleteAllDead(ctx context.Context) (int, error) {
	return q.letters().settleAll(ctx, deleteLetters)
}

// Delete removes the queue with all its jobs, dead ones too, and forgets the ids that it remembers. Running jobs are
// canceled within a third of the TTR. A later job creates the queue again. After an error, repeat it.
//
// It scans the server's keys for those ids, so it takes longer the more keys there are. It leaves the few keys
// that belong to running producers, and expire after them.
func (q Queue) Delete(ctx context.Context) error {
	if q.fault != nil {
		return q.fault
	}
	if err := q.deleteKeys(WithPrimary(ctx)); err != nil {
		return fmt.Errorf("redis: deleting the queue %q: %w", q.key(), err)
	}
	return nil
}

func (q Queue) deleteKeys(ctx context.Context) error {
	c := q.stream.Client
	unlink := func(keys ...string) error { return c.Do(ctx, Build("UNLINK").texts(keys)) }

	// The name goes first, so that the announcement of a job that outlives the keys brings it back.
	if err := c.Do(ctx, NewCmd("ZREM", q.set.Names(), q.name)); err != nil {
		return err
	}
	if err := unlink(q.key(), q.stream.parkedSet(), q.key()+queueset.Index, q.stream.DeadStream); err != nil {
		q.announceAny(context.WithoutCancel(ctx), 1)
		return err
	}

	var markers []string
	for key, err := range c.scanOwn(ctx, q.key()+queueset.Markers, ScanArgs{Match: "*"}) {
		if err != nil {
			return err
		}

		markers = append(markers, key)
		if len(markers) == queuesPerTrip {
			if err := unlink(markers...); err != nil {
				return err
			}
			markers = markers[:0]
		}
	}
	if len(markers) == 0 {
		return nil
	}
	return unlink(markers...)
}
