package api

import (
	"context"
	"errors"
	"fmt"
	"hash/maphash"
	"sync"
	"time"

	"github.com/fdengine/fullduplex/jobs"
	"github.com/fdengine/fullduplex/jobs/internal/membudget"
	"github.com/fdengine/fullduplex/jobs/wire"
)

const (
	maxPolls    = 1000             // maximum concurrent lease requests
	pollStep    = time.Second      // how long one LEASE waits for work; longer would delay failure detection
	idleTimeout = 30 * time.Second // how long an unused lease connection stays open
)

var (
	errSuperseded = errors.New("superseded by a request with the same id")
	errOverdrawn  = errors.New("leases have received more than there is memory for")
)

type drainKey struct{}

// WithDrain returns a context for [net/http.Server.BaseContext]. Once drain is closed, long polls
// return within about a second, so that they do not delay a graceful shutdown.
func WithDrain(ctx context.Context, drain <-chan struct{}) context.Context {
	return context.WithValue(ctx, drainKey{}, drain)
}

// draining returns the channel of [WithDrain], or nil.
func draining(ctx context.Context) <-chan struct{} {
	drain, _ := ctx.Value(drainKey{}).(<-chan struct{})
	return drain
}

// leaser runs each lease request on a dedicated connection, because a waiting LEASE blocks its
// connection and can be withdrawn only by closing it.
type leaser struct {
	shared *jobs.Client
	memory *membudget.Pool
	idle   chan *jobs.Client // unbuffered; the park method offers unused clients here for reuse
	gates  pollGates
	sizes  leaseSizes
	mu     struct {
		sync.Mutex
		polls map[string]*context.CancelCauseFunc // cancel functions of the active lease requests, by request id
	}
}

func newLeaser(c *jobs.Client, memory *membudget.Pool) *leaser {
	l := &leaser{shared: c, memory: memory, idle: make(chan *jobs.Client)}
	l.mu.polls = map[string]*context.CancelCauseFunc{}
	l.sizes.seed = maphash.MakeSeed()
	l.gates.mu.byQueues = map[string]*pollGate{}
	return l
}

// begin registers a lease request, or refuses it at maxPolls. It cancels an earlier request with
// the same id, which the client must have abandoned. Call end when the request is finished.
func (l *leaser) begin(ctx context.Context, id string) (_ context.Context, end func(), _ error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if earlier := l.mu.polls[id]; earlier != nil {
		(*earlier)(errSuperseded)
	} else if len(l.mu.polls) >= maxPolls {
		return nil, nil, wire.Refuse(wire.Full, "this API server is at its limit of %d concurrent lease requests", maxPolls)
	}
	ctx, cancel := context.WithCancelCause(ctx)
	l.mu.polls[id] = &cancel
	return ctx, func() {
		cancel(nil)
		l.mu.Lock()
		defer l.mu.Unlock()
		if l.mu.polls[id] == &cancel {
			delete(l.mu.polls, id)
		}
	}, nil
}

// lease waits up to q.Wait for jobs. Before leasing, it grows share, the request's memory
// reservation, to the expected size of the reply, so that no lease expires while its jobs wait for
// memory. If recent replies were small, it does not wait for memory.
func (l *leaser) lease(ctx context.Context, share *membudget.Share, q jobs.Lease, o jobs.LeaseOptions) (leased []jobs.Record, _ error) {
	ctx, end, err := l.begin(ctx, o.RequestID)
	if err != nil {
		return nil, err
	}
	defer end()
	o.Confirm = true
	queues, deadline := fmt.Sprintf("%q%q", q.Queue, o.Queues), time.Now().Add(q.Wait)
	for size := l.sizes.of(queues).reservation(q.Count); ; size = largestLease(q.Count) {
		share.Release() // requests that held a share while waiting for more could deadlock
		if err = share.Grow(ctx, size, size); err == nil {
			leased, err = l.attempt(ctx, share, queues, q, o, deadline)
		}
		if !errors.Is(err, errOverdrawn) { // retry after errOverdrawn; the same request id recovers any jobs already leased
			break
		}
	}
	if err != nil && errors.Is(context.Cause(ctx), errSuperseded) {
		return nil, nil
	}
	return leased, err
}

// attempt leases the jobs that are ready. If there are none, it releases the memory reserved in
// share and waits for jobs until the deadline. It fails with errOverdrawn if lease replies have far
// exceeded the memory budget and this request's reservation may be too small for its reply.
func (l *leaser) attempt(ctx context.Context, share *membudget.Share, queues string, q jobs.Lease, o jobs.LeaseOptions, deadline time.Time) ([]jobs.Record, error) {
	overdrawn := l.memory.Overdrawn()
	unreserved, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	defer context.AfterFunc(overdrawn, func() { cancel(errOverdrawn) })()
	polling := unreserved
	if share.Held() >= min(largestLease(q.Count), l.memory.Total()) {
		polling = ctx
	} else if overdrawn.Err() != nil {
		return nil, errOverdrawn
	}
	leased, err := l.onConnection(ctx, polling, share, q, o, time.Time{})
	if err == nil && len(leased) == 0 && time.Now().Before(deadline) {
		share.Release()
		polling = unreserved
		l.gates.pass(unreserved, queues, deadline, func() {
			leased, err = l.onConnection(ctx, unreserved, share, q, o, deadline)
		})
	}
	if len(leased) == 0 && polling.Err() != nil {
		return nil, context.Cause(polling)
	}
	if len(leased) > 0 {
		l.sizes.of(queues).record(sizeOf(leased...))
	}
	return leased, err
}

// onConnection polls for jobs on a dedicated connection until the deadline passes or the waiting
// context is done. It then resizes the memory reservation share to fit the leased jobs, and calls
// Client.Confirm for those on their last try.
func (l *leaser) onConnection(ctx, waiting context.Context, share *membudget.Share, q jobs.Lease, o jobs.LeaseOptions, deadline time.Time) (leased []jobs.Record, err error) {
	var c *jobs.Client
	select {
	case c = <-l.idle:
	default:
		if c, err = l.shared.Dedicated(); err != nil {
			return nil, err
		}
	}
	leased, err = poll(waiting, c, q, o, deadline)
	if share.Set(sizeOf(leased...)); err == nil {
		leased, err = confirm(ctx, c, leased, q.For)
	}
	if err != nil {
		_ = c.Close()
		return nil, err
	}
	go l.park(c)
	return leased, nil
}

// park offers c to the next lease request. It closes c if none takes it within idleTimeout, or if
// the shared client closes.
func (l *leaser) park(c *jobs.Client) {
	select {
	case l.idle <- c:
		return
	case <-time.After(idleTimeout):
	case <-l.shared.Engine().Done():
	}
	_ = c.Close()
}

// poll waits for jobs until the deadline.
func poll(ctx context.Context, c *jobs.Client, q jobs.Lease, o jobs.LeaseOptions, deadline time.Time) ([]jobs.Record, error) {
	for {
		q.Wait = max(0, min(time.Until(deadline), pollStep))
		next := time.After(q.Wait) // avoids a busy loop if requests on two API servers supersede each other
		leased, err := c.LeaseWith(ctx, q, o)
		if err != nil {
			return nil, err
		}
		if len(leased) > 0 || q.Wait < pollStep {
			return leased, nil
		}
		select {
		case <-next:
		case <-ctx.Done():
			return nil, ctx.Err()
		}
		select {
		case <-draining(ctx):
			return nil, nil
		default:
		}
	}
}

// confirm calls Client.Confirm for each leased job that is on its last try, and returns the jobs
// whose lease is still held. A last try counts as used only after that call. If leasing alone used
// it up, a job could fail without ever running when the HTTP client disconnected while the lease
// was being committed.
func confirm(ctx context.Context, c *jobs.Client, leased []jobs.Record, d time.Duration) (held []jobs.Record, _ error) {
	errs := make([]error, len(leased))
	var wg sync.WaitGroup
	for i := range leased {
		if j := &leased[i]; j.Runs >= j.Tries {
			wg.Go(func() { errs[i] = c.Confirm(ctx, j, d) })
		}
	}
	wg.Wait()
	for i, err := range errs {
		if err == nil {
			held = append(held, leased[i])
		} else if !errors.Is(err, jobs.ErrStale) {
			return nil, err
		}
	}
	return held, nil
}
