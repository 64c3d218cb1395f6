package producer

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"sync"

	"github.com/fdengine/fullduplex/fdengine"
	"github.com/fdengine/fullduplex/internal/batchhook"
	"github.com/fdengine/fullduplex/redis"
)

// sender is a producer of package redis.
type sender interface {
	batchhook.Producer
	Check(context.Context) error
	Close() error
	Stats() redis.ProducerStats
}

// group makes several senders act as one. Sidekiq's due jobs need a second one, and so does each further
// slot of a cluster. When one of them is done, as after a failure with StopOnFailure, all stop.
type group struct {
	shared    batchhook.Group
	callbacks serializer
	done      chan struct{} // closed when every member is done

	mu struct {
		sync.Mutex // taken inside the lock of a member
		members    []sender
		running    int // the members that are not done
		stopped    bool
	}
}

var errStopped = batchhook.Closed(&fdengine.CallError{Fate: fdengine.NotSent, Class: fdengine.ErrClosed})

func newGroup() *group {
	g := &group{done: make(chan struct{})}
	g.callbacks.idle.L = &g.callbacks.mu
	g.shared.Jammed = g.jammed
	return g
}

// add makes s a member, unless g has stopped.
func (g *group) add(s sender) error {
	batchhook.OnDone(s, g.memberDone)
	batchhook.Join(s, &g.shared)

	g.mu.Lock()
	defer g.mu.Unlock()
	if g.mu.stopped {
		return errStopped
	}
	g.mu.members = append(g.mu.members, s)
	g.mu.running++
	return nil
}

// jammed returns nil, unless it is called from a callback. No member frees any room once the channel is closed,
// until that callback returns.
func (g *group) jammed() <-chan struct{} {
	if s := g.callbacks.runner(); s == nil || !batchhook.InCallback(s) {
		return nil
	}
	return g.callbacks.whenFull()
}

func (g *group) memberDone() {
	g.mu.Lock()
	defer g.mu.Unlock()

	g.mu.running--
	if g.mu.running == 0 {
		close(g.done)
	} else if !g.mu.stopped {
		go g.stop()
	}
	g.mu.stopped = true
}

// members returns the members so far. With stop, no more can join.
func (g *group) members(stop bool) []sender {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.mu.stopped = g.mu.stopped || stop
	return slices.Clip(g.mu.members)
}

// stop makes all members reject new jobs, and returns the rest of each one's Shutdown.
func (g *group) stop() (rest []batchhook.Shutdown) {
	for _, s := range g.members(true) {
		rest = append(rest, batchhook.Stop(s))
	}
	return rest
}

func (g *group) shutdown(ctx context.Context) (fdengine.Report, error) {
	rest := g.stop()
	if s := g.callbacks.runner(); s != nil && batchhook.InCallback(s) {
		return fdengine.Report{}, fdengine.ErrReentrant
	}

	reports, errs := make([]fdengine.Report, len(rest)), make([]error, len(rest))
	var running sync.WaitGroup
	for i, shutdown := range rest { // all at once, so that a slow shard delays no other
		running.Go(func() { reports[i], errs[i] = shutdown(ctx) })
	}
	running.Wait()

	var sum fdengine.Report
	for _, r := range reports {
		sum.Answered += r.Answered
		sum.NotSent += r.NotSent
		sum.MaybeExecuted += r.MaybeExecuted
	}
	return sum, combine(errs)
}

// combine returns one error for the Shutdown of all members: the sum of their losses, and the first other error.
func combine(errs []error) error {
	var loss *redis.LossError
	var other error
	for _, err := range errs {
		lost, ok := errors.AsType[*redis.LossError](err)
		if !ok || err != error(lost) {
			other = cmp.Or(other, err)
		}
		if ok && loss != nil {
			loss = &redis.LossError{Jobs: loss.Jobs + lost.Jobs}
		} else if ok {
			loss = lost
		}
	}

	switch {
	case loss == nil:
		return other
	case other == nil:
		return loss
	}
	return errors.Join(loss, other)
}

func (g *group) close() (err error) {
	for _, s := range g.members(true) {
		err = errors.Join(err, s.Close())
	}
	return err
}

func (g *group) stats() (sum redis.ProducerStats) {
	for _, s := range g.members(false) {
		n := s.Stats()
		sum.QueueJobs += n.QueueJobs
		sum.QueueBytes += n.QueueBytes
		sum.Added += n.Added
		sum.Repeats += n.Repeats
		sum.Unconfirmed += n.Unconfirmed
		sum.Failed += n.Failed
		sum.Maybe += n.Maybe
		sum.Batches += n.Batches
		sum.Deduplicated += n.Deduplicated
		sum.LanesOpened += n.LanesOpened
		sum.LanesLost += n.LanesLost
		sum.Losses += n.Losses
		sum.Panics += n.Panics
	}
	return sum
}
