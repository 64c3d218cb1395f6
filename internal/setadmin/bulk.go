package setadmin

import (
	"context"
	"fmt"
	"sync/atomic"

	"github.com/fdengine/fullduplex/redis"
)

// queuesAtOnce is how many queues a bulk action changes at a time.
const queuesAtOnce = 16

// BulkChange is an action on all jobs of a queue that are in a state. It returns their number.
type BulkChange func(ctx context.Context, q redis.Queue, state redis.JobState) (int, error)

// RetryAll requeues the dead jobs.
func RetryAll(ctx context.Context, q redis.Queue, state redis.JobState) (int, error) {
	if state != redis.Dead {
		return 0, fmt.Errorf("%w: the state is %.32q, want dead", redis.ErrInvalidArgument, state)
	}
	return q.RequeueAll(ctx)
}

// RunAll makes the jobs due.
func RunAll(ctx context.Context, q redis.Queue, state redis.JobState) (int, error) {
	return q.RunNow(ctx, state)
}

// CancelAll removes the jobs.
func CancelAll(ctx context.Context, q redis.Queue, state redis.JobState) (int, error) {
	return q.CancelAll(ctx, state, "")
}

// Bulk is an action on the jobs of many queues.
type Bulk struct {
	Change BulkChange
	States []redis.JobState // in the order in which each queue is changed
	Queues []string
	// Progress, if set, is called before each change, and the function that it returns after it. Calls are concurrent.
	Progress func(queue string, state redis.JobState) (ended func(changed int))
}

// Run returns how many jobs it has changed, also after an error.
func (b Bulk) Run(ctx context.Context, w redis.QueueWorker) (int64, error) {
	var changed atomic.Int64
	err := Each(ctx, len(b.Queues), queuesAtOnce, func(i int) error {
		for _, state := range b.States {
			ended := func(int) {}
			if b.Progress != nil {
				ended = b.Progress(b.Queues[i], state)
			}
			n, err := b.Change(ctx, w.Queue(b.Queues[i]), state)
			ended(n)
			changed.Add(int64(n))
			if err != nil {
				return err
			}
		}
		return nil
	})
	return changed.Load(), err
}
