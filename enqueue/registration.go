package enqueue

import (
	"context"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"github.com/fdengine/fullduplex/fdengine"
	"github.com/fdengine/fullduplex/redis"
)

// renewAfter is how long after a job the queue's name is registered again. It is also the timeout of
// each registration.
const renewAfter = time.Second

// registration keeps a queue's name in the set from which the framework's dashboard lists queues.
// Workers do not need it. An operator who clears the queue removes the name, so it is added again
// after later jobs, with one command for all jobs of a second. The methods also work on a nil
// registration.
type registration struct {
	client    *redis.Client
	set, name string

	attempted atomic.Bool // the first registration has ended, and the server did not refuse it
	pending   atomic.Bool // the timer is running

	mu struct {
		sync.Mutex
		timer   *time.Timer
		stopped bool
	}
}

func (r *registration) command() *redis.Cmd {
	return redis.SAdd(r.set, r.name).AllowReplay().WithTimeout(renewAfter)
}

// ensure registers the name before the first job. It fails only if the server refuses. During an
// outage the job waits in the producer instead, and the renewal after it registers the name.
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
	if err != nil && fdengine.FateOf(err) == fdengine.Answered {
		return &fdengine.CallError{Fate: fdengine.NotSent, Cause: fmt.Errorf("enqueue: cannot add the queue's name to the set %q: %w", r.set, err)}
	}
	r.attempted.Store(true)
	return nil
}

// renewSoon is called after a job was stored.
func (r *registration) renewSoon() {
	if r == nil || r.pending.Load() || r.pending.Swap(true) {
		return
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	if !r.mu.stopped {
		r.mu.timer = time.AfterFunc(renewAfter, func() {
			r.pending.Store(false)
			_ = r.client.TrySubmit(r.command(), ignoreResult{})
		})
	}
}

// ignoreResult is the completion of a renewal. If that fails, the next job causes another.
type ignoreResult struct{}

func (ignoreResult) Complete(fdengine.Command, error) {}

// stop ends all registrations, and reports whether it canceled a renewal.
func (r *registration) stop() (canceled bool) {
	if r == nil {
		return false
	}
	r.attempted.Store(true)
	r.mu.Lock()
	defer r.mu.Unlock()
	r.mu.stopped = true
	return r.mu.timer != nil && r.mu.timer.Stop()
}
