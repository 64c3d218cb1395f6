package jobs

import (
	"context"
	"crypto/rand"
	"errors"

	"github.com/fdengine/fullduplex/jobs/wire"
)

// Cancel ends a waiting, running or failed job. Errors: [ErrNotFound], [ErrEnded].
func (c *Client) Cancel(ctx context.Context, id string) error { return c.ok(ctx, wire.Cancel{ID: id}) }

// Retry lets a failed job run again, with all its tries. Errors: [ErrNotFound], [ErrEnded]. Before
// cluster version 3 the request is not idempotent, so a lost reply is an error too.
func (c *Client) Retry(ctx context.Context, id string) error {
	if err := c.ok(ctx, wire.RetryOnce{ID: id, RequestID: rand.Text()}); !errors.Is(err, ErrUnsupported) {
		return err
	}
	return c.engine.Do(ctx, &command[struct{}]{request: wire.Retry{ID: id}, read: readOK, failFast: c.o.FailFast, noRetry: true})
}

// Pause stops leases from a queue, which need not exist yet, until [Client.Resume]. Submits and
// running jobs continue.
func (c *Client) Pause(ctx context.Context, queue string) error {
	return c.ok(ctx, wire.Pause{Queue: queue, RequestID: rand.Text()})
}

// Resume undoes [Client.Pause]. It succeeds if the queue is not paused.
func (c *Client) Resume(ctx context.Context, queue string) error {
	return c.ok(ctx, wire.Pause{Queue: queue, Resume: true, RequestID: rand.Text()})
}

// SetRetention sets how long the cluster keeps ended jobs, including those that it has now. A zero
// field leaves that setting unchanged. [Client.Stats] reports the current values.
func (c *Client) SetRetention(ctx context.Context, r Retention) error {
	return c.ok(ctx, wire.Retain{Retention: r, RequestID: rand.Text()})
}

// RetryAll retries the failed jobs that match f and returns their number. It works in steps and
// visits each job once, skipping those submitted after it began. After an error, the number counts
// the acknowledged steps.
func (c *Client) RetryAll(ctx context.Context, f Filter) (int, error) {
	return c.bulk(ctx, wire.Bulk{Filter: f})
}

// CancelAll cancels the jobs that match f, in steps like [Client.RetryAll].
func (c *Client) CancelAll(ctx context.Context, f Filter) (int, error) {
	return c.bulk(ctx, wire.Bulk{Filter: f, Cancel: true})
}

func (c *Client) bulk(ctx context.Context, q wire.Bulk) (changed int, err error) {
	for {
		q.RequestID = rand.Text()
		p, err := do(ctx, c, q, wire.ReadProgress)
		if changed += p.Changed; err != nil || p.Next == 0 {
			return changed, err
		}
		q.After, q.Last = p.Next, p.Last
	}
}
