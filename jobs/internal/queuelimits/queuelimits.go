// Package queuelimits reads a queue's limits and changes one at a time, for the HTTP API and the
// command line. The protocol sets both at once.
package queuelimits

import (
	"context"

	"github.com/fdengine/fullduplex/jobs"
	"github.com/fdengine/fullduplex/jobs/wire"
)

// Read returns the limits of a queue, which need not exist.
func Read(ctx context.Context, c *jobs.Client, queue string) (jobs.QueueLimits, error) {
	if queue == "" || len(queue) > wire.MaxID {
		return jobs.QueueLimits{}, wire.Refuse(wire.Invalid, "queue has %d bytes: want 1 to %d", len(queue), wire.MaxID)
	}
	stats, err := c.Stats(ctx)
	for _, q := range stats.Queues {
		if q.Name == queue {
			return q.Limits, err
		}
	}
	return jobs.QueueLimits{}, err
}

// Update sets the limits that are not nil and returns both. With only one it reads the other first,
// so it may undo a concurrent change of that one.
func Update(ctx context.Context, c *jobs.Client, queue string, running *int, rate *float64) (l jobs.QueueLimits, err error) {
	if running == nil || rate == nil {
		if l, err = Read(ctx, c, queue); err != nil {
			return l, err
		}
	}
	if running != nil {
		l.Running = *running
	}
	if rate != nil {
		l.Rate = *rate
	}
	return l, c.SetLimits(ctx, queue, l)
}
