package api

import (
	"cmp"
	"context"
	"errors"
	"net/http"
	"sync/atomic"
	"time"

	"github.com/fdengine/fullduplex/fdengine"
	"github.com/fdengine/fullduplex/internal/ctxtime"
	"github.com/fdengine/fullduplex/jobs"
	"github.com/fdengine/fullduplex/jobs/wire"
)

func (s service) get(r *http.Request) (int, any, error) {
	_, answer, err := s.jobAnswer(r.Context(), func(ctx context.Context, c *jobs.Client) (*jobs.Record, error) {
		return c.Get(ctx, jobID(r))
	})
	return http.StatusOK, answer, err
}

// jobAnswer calls read to get a job, and returns the job's state and a response body in the format
// of [detail]. It calls read again if it had to wait for memory.
func (s service) jobAnswer(ctx context.Context, read func(context.Context, *jobs.Client) (*jobs.Record, error)) (jobs.State, any, error) {
	j, share, err := fetch(ctx, s, func(ctx context.Context, c *jobs.Client) (*jobs.Record, int, error) {
		j, err := read(ctx, c)
		if err != nil || j == nil {
			return nil, 0, cmp.Or(err, error(wire.NoJob))
		}
		return j, sizeOf(*j), nil
	})
	switch {
	case err != nil:
		return "", nil, err
	case share.Held() > 0:
		return j.State, streamed(share, func(w *jobWriter) { w.detail(j, false) }), nil
	}
	return j.State, fromDetail(j), nil
}

func (s service) list(r *http.Request) (int, any, error) {
	after, badAfter := numberParam(r, "after", 0)
	limit, badLimit := numberParam(r, "limit", 0)
	count, badCount := numberParam(r, "count", min(limit, wire.MaxCount))
	newest, badOrder := switchParam(r, "order", "oldest", "newest")
	retrying, badFilter := switchParam(r, "retrying", "false", "true")
	if err := errors.Join(badAfter, badLimit, badCount, badOrder, badFilter); err != nil {
		return 0, nil, err
	}
	q := wire.List{
		Queue: param(r, "queue"), State: wire.State(param(r, "state")), After: after, Count: int(count),
		Newest: newest, Retrying: retrying,
	}
	p, share, err := fetch(r.Context(), s, func(ctx context.Context, c *jobs.Client) (jobs.Page, int, error) {
		p, err := c.List(ctx, q)
		return p, sizeOf(p.Jobs...), err
	})
	if err != nil {
		return 0, nil, err
	}
	if share.Held() > 0 {
		return http.StatusOK, streamed(share, func(w *jobWriter) { w.page(p) }), nil
	}
	answer := jobPage{Next: p.Next, Jobs: make([]record, len(p.Jobs))}
	for i := range p.Jobs {
		answer.Jobs[i] = fromListed(&p.Jobs[i])
	}
	return http.StatusOK, answer, nil
}

func (s service) stats(r *http.Request) (int, any, error) {
	answer, share, err := fetch(r.Context(), s, func(ctx context.Context, c *jobs.Client) (stats, int, error) {
		all, err := c.Stats(ctx)
		return fromStats(&all), 2 * itemSize * (len(all.Queues) + len(all.Members)), err // doubled to include the JSON encoding
	})
	return http.StatusOK, encoded(share, answer), err
}

const (
	defaultWait = 30_000                 // default of wait_ms
	maxWaits    = 10_000                 // maximum concurrent wait requests
	outagePause = 100 * time.Millisecond // pause before retrying a wait while there is no leader
)

// waiter serves the long polls that wait for a job to end. They all use the shared jobd client's
// connection.
type waiter struct {
	service
	active atomic.Int64
}

// serve waits up to wait_ms for the job to end. It responds with the job, and with status 200 if
// the job has ended or 202 if it has not.
func (w *waiter) serve(r *http.Request) (int, any, error) {
	ms, err := numberParam(r, "wait_ms", defaultWait)
	if err := cmp.Or(err, millis(ms).check("wait_ms", wire.MaxWait)); err != nil {
		return 0, nil, err
	}
	defer w.active.Add(-1)
	if w.active.Add(1) > maxWaits {
		return 0, nil, wire.Refuse(wire.Full, "this API server is at its limit of %d concurrent waits", maxWaits)
	}
	end := time.Now().Add(millis(ms).duration())
	state, answer, err := w.jobAnswer(r.Context(), func(ctx context.Context, c *jobs.Client) (*jobs.Record, error) {
		return awaitEnd(ctx, c, jobID(r), time.Until(end))
	})
	if state.HasEnded() {
		return http.StatusOK, answer, err
	}
	return http.StatusAccepted, answer, err
}

// awaitEnd returns the job once it has ended, d has passed or the server is draining. It keeps waiting
// through outages, regardless of the client's MaxOutage and FailFast.
func awaitEnd(ctx context.Context, c *jobs.Client, id string, d time.Duration) (*jobs.Record, error) {
	polling, cancel := context.WithTimeout(ctx, d)
	defer cancel()
	go func() {
		select {
		case <-draining(ctx):
			cancel()
		case <-polling.Done():
		}
	}()
	for polling.Err() == nil {
		j, err := c.Wait(polling, id)
		if err == nil || polling.Err() == nil && !errors.Is(err, fdengine.ErrUnavailable) && !errors.Is(err, context.DeadlineExceeded) {
			return j, err
		}
		ctxtime.Sleep(polling, outagePause)
	}
	return c.Get(ctx, id)
}
