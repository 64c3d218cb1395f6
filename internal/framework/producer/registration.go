package producer

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"github.com/fdengine/fullduplex/fdengine"
	"github.com/fdengine/fullduplex/internal/batchhook"
	"github.com/fdengine/fullduplex/internal/proxycode"
	"github.com/fdengine/fullduplex/redis"
)

// renewEvery is the shortest time between two registrations that reach the server. It is also the
// timeout of each registration.
const renewEvery = time.Second

// registration keeps a queue's name in the set from which the framework's dashboard lists queues.
// Workers do not need it. An operator who clears the queue removes the name, so it is added again
// after later jobs, with one command for all jobs of a second. The methods that a Producer calls also
// work on a nil registration.
type registration struct {
	client    *redis.Client
	set, name string

	attempted atomic.Bool // the first registration has ended, and the server did not refuse it

	mu struct {
		sync.Mutex
		batches uint64      // batches that have been stored
		covered uint64      // those of them that a successful registration followed
		sent    time.Time   // when the last registration began; zero if it got no reply
		timer   *time.Timer // nil unless a renewal waits for the end of renewEvery
		stopped bool
	}
}

// follow makes r renew the name after the batches of s.
func (r *registration) follow(s batchhook.Producer) {
	if r != nil {
		batchhook.Set(s, r.stored)
	}
}

func (r *registration) command() *redis.Cmd {
	return redis.SAdd(r.set, r.name).AllowReplay().WithTimeout(renewEvery)
}

// ensure registers the name before the first job. It fails only if the server refuses. During an
// outage the job waits in the producer instead, and the name is registered as soon as it is stored.
func (r *registration) ensure(ctx context.Context) error {
	if r == nil || r.attempted.Load() {
		return nil
	}
	return r.register(ctx)
}

// register adds the name to the set, and returns an error if the server refuses that.
func (r *registration) register(ctx context.Context) error {
	if r == nil {
		return nil
	}
	err := r.client.Do(ctx, r.command())
	if refused(err) {
		return &fdengine.CallError{Fate: fdengine.NotSent, Cause: fmt.Errorf("enqueue: cannot add the queue's name to the set %q: %w", r.set, err)}
	}
	if err == nil {
		r.mu.Lock()
		r.mu.sent = time.Now()
		r.mu.Unlock()
	}
	r.attempted.Store(true)
	return nil
}

// refused reports whether err is the server's own refusal, and not an outage, here or behind fdproxy.
func refused(err error) bool {
	if reply, ok := errors.AsType[*redis.ServerError](err); ok && proxycode.Is(reply.Code) {
		return false
	}
	return err != nil && fdengine.FateOf(err) == fdengine.Answered
}

// stored renews the name after a batch: at once, unless that was done within renewEvery.
func (r *registration) stored() {
	r.mu.Lock()
	r.mu.batches++
	wait := time.Until(r.mu.sent.Add(renewEvery))
	if wait > 0 && r.mu.timer == nil && !r.mu.stopped {
		r.mu.timer = time.AfterFunc(wait, r.renew)
	}
	r.mu.Unlock()
	if wait <= 0 {
		r.renew()
	}
}

// renew submits a registration without waiting for it.
func (r *registration) renew() {
	r.mu.Lock()
	r.cancelTimerLocked()
	r.mu.sent = time.Now()
	done := renewal{r, r.mu.batches}
	r.mu.Unlock()
	if err := r.client.TrySubmit(r.command(), done); err != nil {
		done.Complete(nil, err)
	}
}

// renewal is the completion of a registration that followed that many batches.
type renewal struct {
	of      *registration
	batches uint64
}

// Complete lets the next batch repeat a registration that got no reply.
func (c renewal) Complete(_ fdengine.Command, err error) {
	r := c.of
	r.mu.Lock()
	defer r.mu.Unlock()
	if err == nil {
		r.mu.covered = max(r.mu.covered, c.batches)
	} else if !refused(err) {
		r.mu.sent = time.Time{}
	}
}

func (r *registration) cancelTimerLocked() {
	if r.mu.timer != nil {
		r.mu.timer.Stop()
		r.mu.timer = nil
	}
}

// stop ends the waiting renewal. It reports, once, whether a batch has not been followed by a
// registration.
func (r *registration) stop() (owed bool) {
	if r == nil {
		return false
	}
	r.attempted.Store(true)
	r.mu.Lock()
	defer r.mu.Unlock()
	r.cancelTimerLocked()
	owed = r.mu.covered < r.mu.batches
	r.mu.stopped, r.mu.covered = true, r.mu.batches
	return owed
}
