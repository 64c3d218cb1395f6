package submit

import (
	"context"
	"fmt"
	"time"
)

// backlogEvery is how long a measurement of the backlog stays valid, and so how often a paused run
// repeats it.
const backlogEvery = 50 * time.Millisecond

// room is the number of jobs that may be sent before the backlog is measured again.
type room struct {
	jobs  int64
	until time.Time
}

// Paused returns the backlog for which the run is pausing, or 0 if it is not. It may be called from any
// goroutine at any time.
func (r *Run) Paused() int64 { return r.paused.Load() }

// awaitRoom returns once the backlog is within Options.MaxBacklog, and cannot exceed that by more than
// the window if the jobs of b are added. It runs before b is announced, so a run that is killed in a
// pause leaves nothing in doubt.
func (r *Run) awaitRoom(ctx context.Context, b *batch, to Target) error {
	if r.o.MaxBacklog == nil {
		return nil
	}
	var jobs int64
	for i := range b.items {
		if b.items[i].isPending() {
			jobs++
		}
	}
	defer r.paused.Store(0)
	if time.Now().After(r.room.until) {
		r.room.jobs = 0
	}
	for window := int64(r.o.Window); jobs > r.room.jobs; {
		if err := r.collect(0); err != nil {
			return err
		}
		inFlight := int64(r.made - len(r.free)) // counted first, since they may be added at any time
		waiting, err := to.Backlog(ctx)
		if ctx.Err() != nil {
			return ErrInterrupted
		} else if err != nil {
			return fmt.Errorf("measuring the backlog: %w", err)
		}
		spare := *r.o.MaxBacklog - waiting
		r.room = room{window + min(0, spare-inFlight), time.Now().Add(backlogEvery)}
		if spare < 0 {
			r.room.jobs = 0
			r.paused.Store(waiting)
		}
		if jobs > r.room.jobs {
			if err := r.pause(ctx, spare < 0); err != nil {
				return err
			}
		}
	}
	r.room.jobs -= jobs
	return nil
}

// pause waits for the jobs in flight. If the queue is full, it also waits until it is time to measure
// the backlog again.
func (r *Run) pause(ctx context.Context, full bool) error {
	if err := r.settleAll(ctx); err != nil || !full {
		return err
	}
	select {
	case <-time.After(backlogEvery):
		return nil
	case <-ctx.Done():
		return ErrInterrupted
	}
}
