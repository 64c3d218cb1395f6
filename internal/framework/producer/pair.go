package producer

import (
	"cmp"
	"context"
	"errors"
	"sync"
	"sync/atomic"

	"github.com/fdengine/fullduplex/fdengine"
	"github.com/fdengine/fullduplex/internal/batchhook"
	"github.com/fdengine/fullduplex/redis"
)

// senderPair makes two producers of package redis act as one. Sidekiq needs two, because its due jobs
// do not go to the list. The methods callback and accepting also work on a nil pair.
type senderPair struct {
	first, second member
	stopped       atomic.Bool

	callbacks serializer

	watching sync.Once
	done     chan struct{}
}

// member is one producer of a pair.
type member interface {
	sender
	batchhook.Producer
}

func newSenderPair(first, second member, stopOnFailure bool) *senderPair {
	p := &senderPair{first: first, second: second, done: make(chan struct{})}
	p.callbacks.idle.L = &p.callbacks.mu
	if stopOnFailure {
		p.Done() // starts the goroutine that stops one when the other has stopped itself
	}
	return p
}

// callback runs the callback of a job that went through from.
func (p *senderPair) callback(from sender, done func(string, error), id string, err error) {
	if p == nil {
		done(id, err)
	} else {
		p.callbacks.run(from, callback{done, id, err})
	}
}

// accepting returns an error once Shutdown has begun, which stops the two one after the other.
func (p *senderPair) accepting() error {
	if p != nil && p.stopped.Load() {
		return &fdengine.CallError{Fate: fdengine.NotSent, Class: fdengine.ErrClosed}
	}
	return nil
}

func (p *senderPair) Check(ctx context.Context) error {
	if err := p.first.Check(ctx); err != nil {
		return err
	}
	return p.second.Check(ctx)
}

func (p *senderPair) Shutdown(ctx context.Context) (fdengine.Report, error) {
	p.stopped.Store(true)
	// If a callback is the caller, only its own producer can detect that, so ask that one first.
	a, b := p.first, p.second
	if p.callbacks.runner() == b {
		a, b = b, a
	}
	report, err := a.Shutdown(ctx)
	if errors.Is(err, fdengine.ErrReentrant) {
		p.Done()
		return report, err
	}
	more, later := b.Shutdown(ctx)
	report.Answered += more.Answered
	report.NotSent += more.NotSent
	report.MaybeExecuted += more.MaybeExecuted
	return report, combine(err, later)
}

// combine returns one error for the Shutdown of both producers. It keeps each loss.
func combine(a, b error) error {
	first, firstLost := errors.AsType[*redis.LossError](a)
	second, secondLost := errors.AsType[*redis.LossError](b)
	switch {
	case a == nil || b == nil || !firstLost && !secondLost:
		return cmp.Or(a, b)
	case a == error(first) && b == error(second):
		return &redis.LossError{Jobs: first.Jobs + second.Jobs}
	}
	return errors.Join(a, b)
}

func (p *senderPair) Close() error { return errors.Join(p.first.Close(), p.second.Close()) }

// Done starts a goroutine that waits until one of the two is done, and then drains the other.
func (p *senderPair) Done() <-chan struct{} {
	p.watching.Do(func() {
		go func() {
			defer close(p.done)
			other := p.first
			select {
			case <-p.first.Done():
				other = p.second
			case <-p.second.Done():
			}
			_, _ = batchhook.Drain(context.Background(), other)
			<-other.Done()
		}()
	})
	return p.done
}

func (p *senderPair) Stats() redis.ProducerStats {
	a, b := p.first.Stats(), p.second.Stats()
	return redis.ProducerStats{
		QueueJobs: a.QueueJobs + b.QueueJobs, QueueBytes: a.QueueBytes + b.QueueBytes,
		Added: a.Added + b.Added, Unconfirmed: a.Unconfirmed + b.Unconfirmed, Failed: a.Failed + b.Failed, Maybe: a.Maybe + b.Maybe,
		Batches: a.Batches + b.Batches, Deduplicated: a.Deduplicated + b.Deduplicated,
		LanesOpened: a.LanesOpened + b.LanesOpened, LanesLost: a.LanesLost + b.LanesLost,
		Losses: a.Losses + b.Losses, Panics: a.Panics + b.Panics,
	}
}
