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
	maxPolls    = 1000             // concurrent lease requests
	pollStep    = time.Second      // the wait of one LEASE; a longer one would delay failure detection
	idleTimeout = 30 * time.Second // of a connection between lease requests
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

// leaser runs each lease request on a dedicated connection: a waiting LEASE blocks its connection,
// and only closing that withdraws it.
type leaser struct {
	shared *jobs.Client
	memory *membudget.Pool
	idle   chan *jobs.Client // unbuffered; see park
	gates  pollGates
	sizes  leaseSizes
	mu     struct {
		sync.Mutex
		polls map[string]*context.CancelCauseFunc // by request id
	}
}

func newLeaser(c *jobs.Client, memory *membudget.Pool) *leaser {
	l := &leaser{shared: c, memory: memory, idle: make(chan *jobs.Client)}
	l.mu.polls = map[string]*context.CancelCauseFunc{}
	l.sizes.seed = maphash.MakeSeed()
	l.gates.mu.byQueues = map[string]*pollGate{}
	return l
}

// begin admits a request and cancels an earlier one with its id, which the client has abandoned.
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

// lease waits up to q.Wait for jobs. It first waits until share covers the expected reply, so that no
// lease runs out while its jobs wait for memory. It does not wait if recent replies were small.
func (l *leaser) lease(ctx context.Context, share *membudget.Share, q jobs.Lease, o jobs.LeaseOptions) (leased []jobs.Record, _ error) {
	ctx, end, err := l.begin(ctx, o.RequestID)
	if err != nil {
		return nil, err
	}
	defer end()
	o.Confirm = true
	queues, deadline := fmt.Sprintf("%q%q", q.Queue, o.Queues), time.Now().Add(q.Wait)
	for size := l.sizes.of(queues).reservation(q.Count); ; size = largestLease(q.Count) {
		share.Release() // shares that grow while they are held could wait for each other
		if err = share.Grow(ctx, size, size); err == nil {
			leased, err = l.attempt(ctx, share, queues, q, o, deadline)
		}
		if !errors.Is(err, errOverdrawn) { // the request id recovers any jobs of the interrupted attempt
			break
		}
	}
	if err != nil && errors.Is(context.Cause(ctx), errSuperseded) {
		return nil, nil
	}
	return leased, err
}

// attempt leases the jobs that are ready, or else gives up the share and waits for some. If requests
// have received far more than there is memory for, those whose share may be too small fail with
// errOverdrawn.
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

// onConnection polls until the deadline or the end of waiting, and confirms the jobs.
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

// park offers c to the next request, and closes it if none comes.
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
		next := time.After(q.Wait) // paces two API servers whose requests supersede each other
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

// confirm spends the last try of jobs only now, so that a client that left while the lease was
// being committed does not fail them. It omits jobs whose lease is already lost.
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
