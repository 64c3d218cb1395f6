package redis

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"github.com/fdengine/fullduplex/carry"
	"github.com/fdengine/fullduplex/fdengine"
	"github.com/fdengine/fullduplex/pool"
	"github.com/fdengine/fullduplex/redis/internal/failure"
)

// leases lends the connections of a client's second pool, each to a Conn or a Subscription.
type leases struct {
	client   *Client
	pool     *pool.Pool
	monitor  leaseMonitor
	blocking chan struct{}              // holds a value for each connection that is out for Client.Blocking
	lent     chan struct{}              // likewise, for Lend and Watch
	outage   atomic.Pointer[dialOutage] // nil: the last dial succeeded

	open  context.Context // ends under mu, when nothing more is lent; subscriptions end with it
	shut  context.CancelFunc
	alive context.Context // ends when all connections are closed
	kill  context.CancelFunc
	users sync.WaitGroup // what uses the pool; raised under mu while open
	idle  chan struct{}  // closed when nothing more is lent and no command runs
	mu    struct {
		sync.Mutex
		running int    // commands
		ended   [3]int // those that ended during a shutdown, by fate
	}
}

// dialOutage is a series of failed dials.
type dialOutage struct {
	since time.Time
	last  error
}

func newLeases(c *Client, p *pool.Pool) *leases {
	l := &leases{
		client: c, pool: p, idle: make(chan struct{}),
		blocking: make(chan struct{}, cmp.Or(c.options.Blocking, 1000)),
		lent:     make(chan struct{}, cmp.Or(c.options.Lent, 16)),
	}
	l.monitor.leases = l
	l.open, l.shut = context.WithCancel(context.Background())
	l.alive, l.kill = context.WithCancel(context.Background())
	return l
}

// Lend borrows a connection, of which Options.Lent may be out at a time; Close gives it back. It
// waits for one, first come first served, and for a dial; in a cluster not yet: the connection is that
// of the master which serves the first command.
func (c *Client) Lend(ctx context.Context) (*Conn, error) {
	if c.tracer != nil {
		conn, err := c.untraced.Lend(ctx)
		if err == nil {
			conn.tracer = c.tracer
		}
		return conn, err
	}
	if c.router != nil && c.leases.open.Err() == nil {
		conn := &Conn{router: c.router}
		conn.doer = conn
		return conn, nil
	}
	since := time.Now()
	return c.leases.take(ctx, c.leases.lent, "Lent", &since)
}

// enter runs count under the lock; false, and it does not, when the client is closed.
func (l *leases) enter(count func()) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.open.Err() != nil {
		return false
	}
	count()
	return true
}

// take lends a connection when it has a place, and dials until MaxOutage after since. It advances since
// by the time spent queueing while the server was reachable.
func (l *leases) take(ctx context.Context, places chan struct{}, option string, since *time.Time) (c *Conn, err error) {
	if ctx.Err() != nil {
		return nil, failure.Canceled(ctx, carry.NotSent)
	}
	if l.pool.Dialing(ctx) { // its connection would need another one, and so on
		return nil, failure.NotSent(fdengine.ErrReentrant, nil)
	}
	if !l.enter(func() { l.users.Add(1) }) {
		return nil, failure.NotSent(fdengine.ErrClosed, nil)
	}
	defer func() {
		if err != nil {
			l.users.Done()
		}
	}()
	queued := time.Now()
	select {
	case places <- struct{}{}:
	case <-l.open.Done():
		return nil, failure.NotSent(fdengine.ErrClosed, nil)
	case <-ctx.Done():
		e := failure.Canceled(ctx, carry.NotSent)
		e.Cause = fmt.Errorf("redis: all %d connections of Options.%s are in use: %w", cap(places), option, e.Cause)
		return nil, e
	}
	healthyUntil := time.Now()
	if o := l.outage.Load(); o != nil {
		healthyUntil = o.since
	}
	*since = since.Add(max(healthyUntil.Sub(queued), 0))
	conn, unmonitor, err := l.dial(ctx, since.Add(l.client.options.outage()))
	if err != nil {
		<-places
		return nil, err
	}
	c = &Conn{client: l.client, conn: conn, places: places, unmonitor: unmonitor, stream: l.client.options.stream(conn)}
	c.doer = c
	c.stream.pushed = l.client.pushed
	c.release = context.AfterFunc(l.alive, func() {
		l.pool.Remove(conn, fdengine.ErrClosed)
		l.users.Done()
	})
	return c, nil
}

// lease is one attempt.
func (l *leases) lease(ctx context.Context) (*pool.Conn, error) {
	conn, err := l.pool.Lease(ctx)
	l.client.pool.note(err)
	if err == nil {
		l.outage.Store(nil)
	}
	return conn, err
}

// failFastKey marks the context of a FailFast command, which gets one dial.
type failFastKey struct{}

// dial retries until end. The function that it returns stops monitoring the connection.
func (l *leases) dial(ctx context.Context, end time.Time) (*pool.Conn, func(), error) {
	limited, cancel := context.WithDeadline(ctx, end)
	defer cancel()
	var last error
	for failures := 0; ; failures++ {
		moves, began := l.pool.Moves(), time.Now()
		conn, unmonitor, err := l.monitor.lease(limited)
		switch {
		case err == nil:
			return conn, unmonitor, nil
		case l.open.Err() != nil:
			return nil, nil, failure.NotSent(fdengine.ErrClosed, err)
		case ctx.Err() != nil:
			return nil, nil, failure.Unavailable(failure.Canceled(ctx, carry.NotSent), last)
		case !errors.Is(err, context.DeadlineExceeded): // a dial may notice that before ctx does
			last = err
		}
		if o := l.outage.Load(); o != nil {
			began, last = o.since, cmp.Or(last, o.last)
		}
		l.outage.Store(&dialOutage{began, last})
		if pool.IsPermanent(err) || ctx.Value(failFastKey{}) != nil || !time.Now().Before(end) {
			return nil, nil, failure.NotSent(fdengine.ErrUnavailable, cmp.Or(last, err))
		}
		l.pause(limited, failures, moves)
	}
}

// pause waits between two dials, unless the next one leads elsewhere.
func (l *leases) pause(ctx context.Context, failures int, moves <-chan struct{}) {
	o := &l.client.options.Engine
	select {
	case <-moves:
	case <-time.After(pool.Backoff{Min: o.BackoffMin, Max: o.BackoffMax}.Pause(failures)):
	case <-l.open.Done():
	case <-ctx.Done():
	}
}

// finish records a command's outcome for the report of a Shutdown in progress. On a cluster that
// starts before the leases of each master close.
func (l *leases) finish(err error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.mu.running--
	closed := l.open.Err() != nil
	if r := l.client.pool.router; closed || r != nil && r.closing.Load() {
		l.mu.ended[fdengine.FateOf(err)]++
	}
	if closed && l.mu.running == 0 {
		close(l.idle)
	}
}

// close lends nothing more, begins no command and ends the subscriptions. first: it was not closed.
func (l *leases) close() (first bool) {
	l.mu.Lock()
	if first = l.open.Err() == nil; first && l.mu.running == 0 {
		close(l.idle)
	}
	l.shut()
	l.mu.Unlock()
	if l.pool != nil { // that of a cluster has none
		_ = l.pool.Close() // reports nothing that a caller could act on, and ends dials
	}
	return first
}

// drain waits for the commands that run, until ctx ends, closes all connections, and adds all to r.
func (l *leases) drain(ctx context.Context, r *fdengine.Report) (err error) {
	select {
	case <-l.idle:
	case <-ctx.Done():
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	r.Answered += l.mu.ended[carry.Answered]
	r.NotSent += l.mu.ended[carry.NotSent]
	r.MaybeExecuted += l.mu.ended[carry.MaybeExecuted] + l.mu.running
	if l.mu.running > 0 {
		err = fmt.Errorf("redis: %d commands still running on dedicated connections: %w", l.mu.running, ctx.Err())
	}
	l.kill()
	return err
}
