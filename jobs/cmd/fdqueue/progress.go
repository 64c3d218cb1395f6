package main

import (
	"context"
	"fmt"
	"io"
	"maps"
	"sync"
	"time"

	"github.com/fdengine/fullduplex/internal/ctxtime"
	"github.com/fdengine/fullduplex/internal/setadmin"
	"github.com/fdengine/fullduplex/redis"
)

const progressEvery = time.Second

// showProgress prints what describe returns, every second in which that changes, until stop is called.
func showProgress(ctx context.Context, w io.Writer, describe func(context.Context) string) (stop func()) {
	ctx, cancel := context.WithCancel(ctx)
	var printing sync.WaitGroup
	printing.Go(func() {
		for last := ""; ctxtime.Sleep(ctx, progressEvery); {
			if line := describe(ctx); line != last && ctx.Err() == nil {
				fmt.Fprintln(w, "fdqueue:", line)
				last = line
			}
		}
	})
	return func() {
		cancel()
		printing.Wait()
	}
}

// bulkProgress estimates how far a bulk action is. A call of package redis reports its count only at its end, so
// the queues that are being changed are counted again.
type bulkProgress struct {
	before map[string]setadmin.Counts // by queue

	mu struct {
		sync.Mutex
		changed int64                     // by the calls that have ended
		active  map[string]redis.JobState // by queue
	}
}

func newBulkProgress(counts []setadmin.Count) *bulkProgress {
	p := &bulkProgress{before: map[string]setadmin.Counts{}}
	p.mu.active = map[string]redis.JobState{}
	for _, c := range counts {
		p.before[c.Queue] = c.Counts()
	}
	return p
}

// note is the Progress of a [setadmin.Bulk].
func (p *bulkProgress) note(queue string, state redis.JobState) (ended func(changed int)) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.mu.active[queue] = state
	return func(changed int) {
		p.mu.Lock()
		defer p.mu.Unlock()
		p.mu.changed += int64(changed)
		delete(p.mu.active, queue)
	}
}

// estimate returns the number of jobs that were changed so far.
func (p *bulkProgress) estimate(ctx context.Context, w redis.QueueWorker) int64 {
	p.mu.Lock()
	changed, active := p.mu.changed, maps.Clone(p.mu.active)
	p.mu.Unlock()

	for queue, state := range active {
		if now := setadmin.CountOne(ctx, w, queue); now.Err == nil {
			changed += max(0, p.before[queue].In(state)-now.Counts().In(state))
		}
	}
	return changed
}
