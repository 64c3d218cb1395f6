package queuepage

import (
	"context"
	"errors"
	"maps"
	"sync"
	"time"
)

const (
	maxAge = 2 * time.Second // of a read that viewers share

	readRate      = 2000            // commands a second for the reads of a set, apart from the count of all queues
	readBurst     = 5 * time.Second // how much of that rate can be saved up
	readsAtOnce   = 8
	maxBudgetWait = 20 * time.Second // for a read's turn

	// The estimated costs, in commands.
	costOfCall      = 15 // a script that reads a status or a job, or begins a list
	costOfListedJob = 4
	bytesPerCommand = 16 << 10
)

var errBusy = errors.New("too many people watch this set: try again later")

// reads limits what the viewers of one set cost the server. Equal reads share a result, and all share a budget.
type reads struct {
	slots chan struct{} // has an element for each read in progress

	mu struct {
		sync.Mutex
		paidAt  time.Time // when readRate will have paid for the reads so far
		results map[string]*result
	}
}

// result is the outcome of a read. Its fields are set before done is closed.
type result struct {
	done  chan struct{}
	at    time.Time // when the read ended; guarded by the lock
	value any
	err   error
}

func newReads() *reads {
	r := &reads{slots: make(chan struct{}, readsAtOnce)}
	r.mu.results = map[string]*result{}
	return r
}

// read fetches a value from the server, and estimates the commands that this took.
type read[T any] func(ctx context.Context) (value T, cost int, err error)

// share returns the result of a read with that key that is in progress or recent, or else does the read.
// Callers must not change the value.
func share[T any](ctx context.Context, r *reads, key string, do read[T]) (T, error) {
	r.mu.Lock()
	maps.DeleteFunc(r.mu.results, func(_ string, old *result) bool { return !old.at.IsZero() && time.Since(old.at) > maxAge })
	shared, found := r.mu.results[key]
	if !found {
		shared = &result{done: make(chan struct{})}
		r.mu.results[key] = shared
	}
	r.mu.Unlock()

	if !found {
		shared.value, shared.err = withinBudget(context.WithoutCancel(ctx), r, do) // others may wait for it
		r.mu.Lock()
		shared.at = time.Now()
		r.mu.Unlock()
		close(shared.done)
	}
	<-shared.done
	return shared.value.(T), shared.err
}

// withinBudget does a read once the earlier ones are paid for.
func withinBudget[T any](ctx context.Context, r *reads, do read[T]) (value T, _ error) {
	select {
	case r.slots <- struct{}{}:
		defer func() { <-r.slots }()
	case <-time.After(maxBudgetWait):
		return value, errBusy
	}
	time.Sleep(r.charge(0))

	ctx, cancel := context.WithTimeout(ctx, serverTimeout)
	defer cancel()
	value, cost, err := do(ctx)
	r.charge(cost)
	return value, err
}

// charge adds commands to the account, and returns how long the next read must wait.
func (r *reads) charge(commands int) time.Duration {
	r.mu.Lock()
	defer r.mu.Unlock()
	if now := time.Now(); r.mu.paidAt.Before(now) {
		r.mu.paidAt = now
	}
	r.mu.paidAt = r.mu.paidAt.Add(time.Duration(commands) * time.Second / readRate)
	return time.Until(r.mu.paidAt) - readBurst
}

// forget makes later calls of share read again.
func (r *reads) forget() {
	r.mu.Lock()
	defer r.mu.Unlock()
	clear(r.mu.results)
}
