// Package lease lends dedicated connections to one primary. It limits their number, retries dials,
// closes connections to a former primary, and drains them at shutdown. It sends no commands on them.
package lease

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
	"github.com/fdengine/fullduplex/internal/dialctx"
	"github.com/fdengine/fullduplex/pool"
	"github.com/fdengine/fullduplex/redis/internal/discover"
	"github.com/fdengine/fullduplex/redis/internal/failure"
	"github.com/fdengine/fullduplex/redis/internal/retry"
)

// Options describe the primary that a Pool lends connections to.
type Options struct {
	Conns          *pool.Pool // nil for the Pool of a whole cluster, which only tracks subscriptions
	Blocking, Lent int        // how many connections of each Kind may be lent at once
	Backoff        pool.Backoff

	Dialed   func(error)            // called with the result of each attempt to get a connection
	Refresh  func()                 // requests a check of the topology, without blocking
	NewProbe func() *discover.Probe // nil if the primary has a fixed address
	Shard    Shard                  // nil outside a cluster
}

// Shard reports the state of a primary within its cluster.
type Shard interface {
	OwnsSlots() bool
	ClusterClosing() bool
}

// Kind selects the limit that a borrowed connection counts against. Its value is the name of the
// Options field that sets the limit.
type Kind string

// The kinds of borrowed connection, each with its own limit.
const (
	Blocking Kind = "Blocking"
	Lent     Kind = "Lent"
)

// Pool lends the dedicated connections of one client. It is safe for concurrent use.
type Pool struct {
	Options
	Open  context.Context    // done when the pool stops lending; also cancels the subscriptions
	Alive context.Context    // done when all connections are being closed
	Kill  context.CancelFunc // cancels Alive

	monitor        leaseMonitor
	blocking, lent chan struct{}              // semaphores that hold one value per loan
	waiting        atomic.Int64               // calls of Take that wait for a semaphore
	outage         atomic.Pointer[dialOutage] // nil: the last dial succeeded
	reached        atomic.Bool                // some dial has succeeded

	shut  context.CancelFunc // cancels Open; called under mu
	users sync.WaitGroup     // counts loans and goroutines; incremented only under mu while the pool is open
	idle  chan struct{}      // closed once the pool has stopped lending and no command is running
	mu    struct {
		sync.Mutex
		running int    // number of running commands
		taking  [3]int // calls of Take that wait or dial, counted by the fate that they have if it fails
		ended   [3]int // commands that finished during a shutdown, counted by fate
	}
}

// New returns an open Pool.
func New(o Options) *Pool {
	l := &Pool{Options: o, idle: make(chan struct{}), blocking: make(chan struct{}, o.Blocking), lent: make(chan struct{}, o.Lent)}
	l.monitor.leases = l
	l.Open, l.shut = context.WithCancel(context.Background())
	l.Alive, l.Kill = context.WithCancel(context.Background())
	return l
}

// Hold keeps Wait from returning until Release is called. It reports false if the pool is closed.
func (l *Pool) Hold() bool { return l.enter(func() { l.users.Add(1) }) }

// Release undoes a Hold.
func (l *Pool) Release() { l.users.Done() }

// Go runs f on a goroutine that Wait waits for. It reports false if the pool is closed.
func (l *Pool) Go(f func()) bool { return l.enter(func() { l.users.Go(f) }) }

// Begin counts n running commands, each of which needs a Finish. It reports false if the pool is closed.
func (l *Pool) Begin(n int) bool { return l.enter(func() { l.mu.running += n }) }

// Wait returns once Kill has been called and all loans, holds and goroutines have ended.
func (l *Pool) Wait() {
	<-l.Alive.Done()
	l.users.Wait()
}

// Monitored makes one attempt to get a connection that counts against no limit. Until release is
// called, the connection is closed if its server stops being the primary. The caller must have
// called [Pool.Hold].
func (l *Pool) Monitored(ctx context.Context) (conn *pool.Conn, release func(), err error) {
	return l.monitor.lease(ctx)
}

// Stale reports whether conn leads to a former primary.
func (l *Pool) Stale(conn *pool.Conn) bool { return l.monitor.stale(conn) }

// Loan is a connection borrowed with [Pool.Take].
type Loan struct {
	Conn *pool.Conn // nil in the zero Loan

	from      *Pool
	semaphore chan struct{}
	unmonitor func()
	release   func() bool // reports false if Pool.Kill has already taken the connection back
}

// IsLent reports whether the loan is of the kind Lent.
func (loan *Loan) IsLent() bool { return loan.from != nil && loan.semaphore == loan.from.lent }

// Return ends the loan. A reusable connection goes back to the pool. Any other is closed, with why
// as the reason.
func (loan *Loan) Return(reusable bool, why error) {
	loan.giveBack(reusable, why)
	<-loan.semaphore
}

// Renew makes one attempt to replace the loan's connection, which must have expired and have no
// reply outstanding. It reports whether it did; otherwise the loan is unchanged.
func (loan *Loan) Renew(ctx context.Context) bool {
	l := loan.from
	if !l.Hold() {
		return false
	}
	conn, unmonitor, err := l.monitor.lease(ctx)
	if err != nil {
		l.Release()
		return false
	}
	loan.giveBack(true, nil)
	*loan = l.lend(conn, unmonitor, loan.semaphore)
	return true
}

func (loan *Loan) giveBack(reusable bool, why error) {
	loan.unmonitor()
	if l := loan.from; loan.release() {
		if reusable {
			l.Conns.Put(loan.Conn)
		} else {
			l.Conns.Remove(loan.Conn, why)
		}
		l.users.Done()
	}
}

// dialOutage is a series of failed dials.
type dialOutage struct {
	since time.Time
	last  error
}

// enter calls the count function under the lock, unless the pool is closed. It reports whether it
// called the function.
func (l *Pool) enter(count func()) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.Open.Err() != nil {
		return false
	}
	count()
	return true
}

// DialOnce makes one attempt to get a connection. The connection counts against no limit, and is
// not closed after a failover.
func (l *Pool) DialOnce(ctx context.Context) (*pool.Conn, error) {
	conn, err := l.Conns.Lease(ctx)
	l.Dialed(err)
	if err == nil {
		l.outage.Store(nil)
		l.reached.Store(true)
	}
	return conn, err
}

// dial gets a connection that is monitored for a change of primary. It retries until the time end,
// or makes a single attempt if once is set. The returned function stops the monitoring. A dial
// that is still running at end goes on, for later calls.
func (l *Pool) dial(ctx context.Context, end time.Time, once bool) (*pool.Conn, func(), error) {
	limited := dialctx.Until(ctx, end)
	var trace *dialctx.Trace
	if !l.reached.Load() { // trace dials to diagnose a TLS mismatch; one successful dial rules that out
		limited, trace = dialctx.WithTrace(limited)
	}
	var last error
	interrupted := func() error {
		e := failure.Canceled(ctx, carry.NotSent)
		e.Cause = trace.Explain(e.Cause)
		return failure.Unavailable(e, last)
	}
	for failures := 0; ; failures++ {
		moves, began := l.Conns.Moves(), time.Now()
		conn, unmonitor, err := l.monitor.lease(limited)
		switch {
		case err == nil:
			return conn, unmonitor, nil
		case l.Open.Err() != nil:
			return nil, nil, failure.NotSent(fdengine.ErrClosed, err)
		case ctx.Err() != nil:
			return nil, nil, interrupted()
		case !errors.Is(err, context.DeadlineExceeded):
			last = err
		case expired(ctx): // the dial hit ctx's deadline before ctx.Err was set; this is not an outage
			<-ctx.Done()
			return nil, nil, interrupted()
		}
		if o := l.outage.Load(); o != nil {
			began, last = o.since, cmp.Or(last, o.last)
		}
		l.outage.Store(&dialOutage{began, last})
		if pool.IsPermanent(err) || once || !time.Now().Before(end) {
			return nil, nil, failure.NotSent(fdengine.ErrUnavailable, cmp.Or(last, trace.Explain(err)))
		}
		pause, cancel := context.WithDeadline(ctx, end)
		l.Pause(pause, failures, moves)
		cancel()
	}
}

func expired(ctx context.Context) bool {
	end, ok := ctx.Deadline()
	return ok && !time.Now().Before(end)
}

// Pause waits for the backoff after the given number of failures. It returns early if the moves
// channel signals that the primary has a new address.
func (l *Pool) Pause(ctx context.Context, failures int, moves <-chan struct{}) {
	select {
	case <-moves:
	case <-time.After(l.Backoff.Pause(failures)):
	case <-l.Open.Done():
	case <-ctx.Done():
	}
}

// Finish ends a command counted by Begin. During a Shutdown it also counts the command's fate for
// the report. That includes a cluster's Shutdown that has not closed this Pool yet.
func (l *Pool) Finish(err error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.mu.running--
	closed := l.Open.Err() != nil
	if closed || l.Shard != nil && l.Shard.ClusterClosing() {
		l.mu.ended[fdengine.FateOf(err)]++
	}
	if closed && l.mu.running == 0 {
		close(l.idle)
	}
}

// Close rejects new loans and commands, and cancels the subscriptions. It reports whether the pool
// was open.
func (l *Pool) Close() (first bool) {
	l.mu.Lock()
	first = l.Open.Err() == nil
	if first && l.mu.running == 0 {
		close(l.idle)
	}
	if first {
		for fate, n := range l.mu.taking {
			l.mu.ended[fate] += n // none of these can begin a command now
		}
	}
	l.shut()
	l.mu.Unlock()

	if l.Conns != nil { // the Pool of a whole cluster has no connection pool
		_ = l.Conns.Close() // cancels dials; its error is not actionable
	}
	return first
}

// Drain waits for the running commands until ctx is done, adds their fates to r, and kills the
// pool.
func (l *Pool) Drain(ctx context.Context, r *fdengine.Report) (err error) {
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
	l.Kill()
	return err
}

// Take waits until the limit for kind allows another loan, and then dials. It retries the dial
// until the call's outage has lasted MaxOutage, and sets call.Since if that is zero. Time spent
// waiting for the limit while the server was reachable does not count toward the outage. ctx must
// include the deadline of the call.
func (l *Pool) Take(ctx context.Context, call *retry.Record, kind Kind) (_ Loan, err error) {
	places := l.lent
	if kind == Blocking {
		places = l.blocking
	}
	if ctx.Err() != nil {
		return Loan{}, failure.Canceled(ctx, carry.NotSent)
	}
	if l.Conns.Dialing(ctx) { // called from this pool's own dial, which would recurse forever
		return Loan{}, failure.NotSent(fdengine.ErrReentrant, nil)
	}

	fate := carry.NotSent
	if call.Maybe {
		fate = carry.MaybeExecuted
	}
	if !l.enter(func() { l.users.Add(1); l.mu.taking[fate]++ }) {
		return Loan{}, failure.NotSent(fdengine.ErrClosed, nil)
	}
	defer func() {
		l.enter(func() { l.mu.taking[fate]-- }) // after Close, the count is no longer used
		if err != nil {
			l.users.Done()
		}
	}()

	queued := time.Now()
	if err := l.awaitPlace(ctx, places, kind); err != nil {
		return Loan{}, err
	}
	healthyUntil := time.Now()
	if o := l.outage.Load(); o != nil {
		healthyUntil = o.since
	}
	call.Since = cmp.Or(call.Since, queued).Add(max(healthyUntil.Sub(queued), 0))
	conn, unmonitor, err := l.dial(ctx, call.Since.Add(call.MaxOutage), call.FailsFast())
	if err != nil {
		<-places
		return Loan{}, err
	}
	return l.lend(conn, unmonitor, places), nil
}

// awaitPlace acquires places, the semaphore of kind.
func (l *Pool) awaitPlace(ctx context.Context, places chan<- struct{}, kind Kind) error {
	l.waiting.Add(1)
	defer l.waiting.Add(-1)
	select {
	case places <- struct{}{}:
		return nil
	case <-l.Open.Done():
		return failure.NotSent(fdengine.ErrClosed, nil)
	case <-ctx.Done():
		e := failure.Canceled(ctx, carry.NotSent)
		e.Cause = fmt.Errorf("redis: all %d connections of Options.%s are in use: %w", cap(places), kind, e.Cause)
		return e
	}
}

// Stats returns the statistics of Conns, where Waiting includes the calls that wait for the limit of
// their Kind.
func (l *Pool) Stats() pool.Stats {
	s := l.Conns.Stats()
	s.Waiting += int(l.waiting.Load())
	return s
}

// lend returns the loan of a monitored connection. It takes over the caller's Hold.
func (l *Pool) lend(conn *pool.Conn, unmonitor func(), semaphore chan struct{}) Loan {
	release := context.AfterFunc(l.Alive, func() {
		l.Conns.Remove(conn, fdengine.ErrClosed)
		l.users.Done()
	})
	return Loan{Conn: conn, from: l, semaphore: semaphore, unmonitor: unmonitor, release: release}
}
