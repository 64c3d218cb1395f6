package jobs

import (
	"context"
	"errors"

	"github.com/fdengine/fullduplex/jobs/wire"
)

// Limits returns the limits of a queue, which need not exist.
func (c *Client) Limits(ctx context.Context, queue string) (QueueLimits, error) {
	q := wire.GetLimits{Queue: queue}
	l, err := do(ctx, c, q, wire.ReadLimits)
	if !errors.Is(err, ErrInvalid) {
		return l, err
	}
	if _, invalid := wire.ReadRequest(q.Append(nil)); invalid != nil {
		return l, invalid
	}
	stats, err := c.Stats(ctx) // an older server reports limits only in its statistics
	for _, other := range stats.Queues {
		if other.Name == queue {
			l = other.Limits
		}
	}
	return l, err
}

// SetLimits sets both limits of a queue, which need not exist yet; the zero value removes them. Jobs
// that are running continue.
func (c *Client) SetLimits(ctx context.Context, queue string, l QueueLimits) error {
	return c.ok(ctx, wire.Limit{Queue: queue, QueueLimits: l, RequestID: c.idFor("limit", queue)})
}

// ChangeLimits atomically sets those limits of a queue that the change argument specifies, and
// returns the limits now in force. These may differ from the requested ones if the call repeats an
// earlier request id; see [Client.WithRequestID].
//
// At cluster version 4 the call is not atomic. It reads an unspecified limit and writes it back, so
// it may undo a concurrent change of that limit.
func (c *Client) ChangeLimits(ctx context.Context, queue string, change LimitsChange) (QueueLimits, error) {
	id := c.idFor("limit", queue) // same id as SetLimits uses, so a repeat is recognized across an upgrade
	l, err := do(ctx, c, wire.SetLimits{Queue: queue, LimitsChange: change, RequestID: id}, wire.ReadLimits)
	if !errors.Is(err, ErrUnsupported) {
		return l, err
	}
	if change.Running == nil || change.Rate == nil {
		if l, err = c.Limits(ctx, queue); err != nil {
			return QueueLimits{}, err
		}
	}
	if err := c.ok(ctx, wire.Limit{Queue: queue, QueueLimits: change.Over(l), RequestID: id}); err != nil {
		return QueueLimits{}, err
	}
	return c.Limits(ctx, queue)
}
