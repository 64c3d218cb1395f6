package jobs

import (
	"context"
	"crypto/rand"
	"errors"
	"time"

	"github.com/fdengine/fullduplex/fdengine"
	"github.com/fdengine/fullduplex/jobs/wire"
)

// Lease returns jobs to work on. It is retried under a request id, so a lost reply spends no try. It
// waits in steps of a second, each of which holds back the Client's other requests: see [Client.Dedicated].
// If ctx ends first, jobs may have been leased; each then loses a try when its lease expires.
func (c *Client) Lease(ctx context.Context, q Lease) ([]Record, error) {
	return c.LeaseWith(ctx, q, LeaseOptions{})
}

// LeaseOptions extend a [Lease]. Queues and Timeout need cluster version 3.
type LeaseOptions struct {
	Queues  []string      // served in turn with Lease.Queue
	Timeout time.Duration // of each run, unless the job's own is shorter; 0 = none
	// RequestID lets the caller repeat the call and get the same jobs; empty = a random one.
	RequestID string
	// Confirm promises a call of [Client.Confirm] before a job's last try (Runs == Tries) begins. If
	// the lease expires without one, the try is not spent.
	Confirm bool
}

// LeaseWith is [Client.Lease] with options.
func (c *Client) LeaseWith(ctx context.Context, q Lease, o LeaseOptions) ([]Record, error) {
	if o.RequestID == "" {
		o.RequestID = rand.Text()
	}
	if q.Wait > wire.MaxWait { // for the server to refuse
		return c.leaseOnce(ctx, q, o)
	}
	// One long wait could not be told from a dead connection.
	for end, left := time.Now().Add(q.Wait), q.Wait; ; {
		q.Wait = min(left, c.o.leaseStep())
		began := time.Now()
		leased, err := c.leaseOnce(ctx, q, o)
		superseded := time.Since(began) < q.Wait*9/10 // by another call with the same request id
		if err != nil || len(leased) > 0 || q.Wait == left || superseded || !time.Now().Before(end) {
			return leased, err
		}
		left = max(0, time.Until(end)).Truncate(time.Millisecond) + time.Millisecond
	}
}

func (c *Client) leaseOnce(ctx context.Context, q Lease, o LeaseOptions) ([]Record, error) {
	once := wire.LeaseOnce{Lease: q, ID: o.RequestID, Confirm: o.Confirm}
	if len(o.Queues) > 0 || o.Timeout != 0 {
		return do(ctx, c, wire.LeaseNext{LeaseOnce: once, Queues: o.Queues, Timeout: o.Timeout}, wire.ReadJobs)
	}
	first := &command[[]Record]{request: once, read: wire.ReadJobs, failFast: c.o.FailFast}
	if err := c.engine.Do(ctx, first); !errors.Is(err, ErrUnsupported) {
		return first.reply, err
	}
	// A version 1 leader does not know the options. Its predecessor may have run the first request.
	leased, err := do(ctx, c, q, wire.ReadJobs)
	if e, ok := errors.AsType[*fdengine.CallError](err); ok && first.maybeRan {
		err = &fdengine.CallError{Fate: fdengine.MaybeExecuted, Sends: e.Sends, Class: e.Class, Cause: e.Cause}
	}
	return leased, err
}

// Renew makes the lease of j expire d from now, or at its run timeout. Error: [ErrStale].
func (c *Client) Renew(ctx context.Context, j *Record, d time.Duration) error {
	return c.ok(ctx, wire.Renew{ID: j.ID, Token: j.Token, For: d})
}

// Done completes a job with its result. Error: [ErrStale].
func (c *Client) Done(ctx context.Context, j *Record, result []byte) error {
	return c.ok(ctx, wire.Finish{ID: j.ID, Token: j.Token, Output: result})
}

// Fail ends a run. The job is retried after a backoff if it has tries left. Error: [ErrStale].
func (c *Client) Fail(ctx context.Context, j *Record, output []byte) error {
	return c.ok(ctx, wire.Finish{ID: j.ID, Token: j.Token, Failed: true, Output: output})
}

// Abort fails a job whatever tries it has left. Errors: [ErrStale], [ErrUnsupported].
func (c *Client) Abort(ctx context.Context, j *Record, output []byte) error {
	return c.ok(ctx, wire.Abort{ID: j.ID, Token: j.Token, Output: output})
}

// FailAfter is [Client.Fail] with a delay, of up to wire.MaxDelay, in place of the job's backoff.
// Errors: [ErrStale], [ErrUnsupported].
func (c *Client) FailAfter(ctx context.Context, j *Record, output []byte, delay time.Duration) error {
	return c.ok(ctx, wire.FailAfter{ID: j.ID, Token: j.Token, Output: output, Delay: delay})
}

// Snooze ends a run without spending a try. The job runs again after the delay, of up to
// wire.MaxDelay. Errors: [ErrStale], [ErrUnsupported].
func (c *Client) Snooze(ctx context.Context, j *Record, delay time.Duration) error {
	return c.ok(ctx, wire.Snooze{ID: j.ID, Token: j.Token, Delay: delay})
}

// Release hands a job back for another worker, without spending a try. It is a [Client.Snooze] of zero.
func (c *Client) Release(ctx context.Context, j *Record) error { return c.Snooze(ctx, j, 0) }

// Confirm is the [Client.Renew] that precedes a job's last try; see [LeaseOptions]. Call it before the
// job starts, and do not start the job after [ErrStale]: Confirm has then handed it back if it could.
func (c *Client) Confirm(ctx context.Context, j *Record, d time.Duration) error {
	err := c.Renew(ctx, j, d)
	if errors.Is(err, ErrStale) {
		// An earlier send may have spent the try, with the lease expiring before the retry found the
		// queue at its limit. In every other case the server refuses this too.
		_ = c.Release(ctx, j)
	}
	return err
}
