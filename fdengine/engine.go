package fdengine

import (
	"context"
	"sync"
	"sync/atomic"
	"time"

	"github.com/fdengine/fullduplex/panics"
	"github.com/fdengine/fullduplex/pool"
)

// Engine pipelines the commands of many callers over one connection at a time. All methods are safe
// for concurrent use.
type Engine struct {
	opt        Options
	backoff    pool.Backoff
	base       time.Time   // origin of the engine's clock; see now
	dispatcher *dispatcher // runs completions and the Observer
	hint       sizeHint

	readerID atomic.Uint64 // goroutine id of the latest session's reader
	// checkReentry is set while the reader is in OnPush or has stalled. A goroutine that waits for
	// the engine then checks whether it is the reader itself, which would deadlock.
	checkReentry atomic.Bool

	calls, parts, waiters sync.Pool     // reusable *call, *part and *waiter values
	rejected, panicked    atomic.Uint64 // Stats.Rejected and Stats.Panics

	wake  chan struct{} // capacity 1; wakes the goroutine that is blocked in park
	timer *time.Timer   // wakes the sweeper
	// stop is canceled when the engine is closed or a Shutdown has drained it. That interrupts
	// dials and backoffs.
	stop       context.Context
	stopNow    context.CancelFunc // cancels stop
	ready      chan struct{}      // closed when the first session starts
	readyOnce  sync.Once
	exited     chan struct{} // closed when the main loop (run) has exited
	done       chan struct{} // closed when all goroutines of the engine have exited
	goroutines atomic.Int64  // number of the engine's running goroutines; see start

	woken atomic.Int64 // callers that were woken and have not run yet
	// mayYield is set if the writer was woken for a small batch, which could grow if the writer
	// yields the processor first.
	mayYield atomic.Bool
	// yieldFrom is the earliest time of the next yield. Only the goroutine in park uses it.
	yieldFrom int64

	// mu guards all pending calls and the fields below. Code that uses them must unlock in a defer,
	// and must not hold mu across I/O, a blocking channel operation or user code. The lists of
	// calls are ordered oldest first.
	mu struct {
		sync.Mutex
		queue []*call // accepted calls that wait to be written
		// requeued is the number of calls at the head of queue that are retried or redirected. They
		// are written before all other calls.
		requeued int
		// bypassed holds blocked Submits that wait for the completion backlog to shrink. Calls
		// without a completion may overtake them.
		bypassed []*call
		// waiting holds calls that are not yet accepted because the engine is full. They are all
		// newer than the calls in bypassed.
		waiting      []*call
		delayed      []*call  // refused calls that are retried after a backoff
		delayedUntil int64    // when all delayed calls return to the queue
		pending      load     // accepted calls that are queued, in flight or awaiting a retry
		resend       []*call  // calls to retry on the next connection
		sess         *session // the current session; nil without a connection
		outage       outage
		lastFailure  connFailure // the latest lost connection or failed attempt
		out          outcomes    // outcome counts, and notices for the dispatcher
		noticeReady  *sync.Cond  // signaled when out has work or the main loop has exited
		count        Stats
		parked       bool      // the main loop or the writer is blocked in park
		sweepAt      int64     // when the sweeper's timer fires; 0 if it is not set
		spare        [][]*call // empty slices of answered batches, reused for the queue

		// hasDeadlines is set once any call with a deadline was submitted. Until then the sweeper
		// does not search for expired calls.
		hasDeadlines bool

		// drained is closed when no call is pending. Flush creates it on demand.
		drained chan struct{}
		// streamBroke is set if a Stream broke during the current change. applyChange then fails
		// the unsent calls of broken Streams.
		streamBroke bool
		// needsSlowStart is set after a connection failed with unanswered calls. The next session
		// then begins with small batches; see session.slowStart.
		needsSlowStart bool
		// safeBatch is half the number of calls that were in flight when a connection last failed
		// during slow start. The server is assumed to handle a batch of that size.
		safeBatch int
		// safeBatchCalls is how many more calls slow start sends at its largest size within
		// safeBatch before the batches may grow again.
		safeBatchCalls int
		stopping       bool  // Shutdown or Close was called: no new call is accepted
		closed         bool  // after Close or an internal fault: nothing more is sent
		closedAt       int64 // when the engine was closed
		broken         bool  // the engine was closed by an internal fault
		exited         bool  // the main loop has exited and no call is pending
	}
}

// New validates o as [Options.Validate] does and starts an engine. The engine does not dial until
// it has a command to send.
func New(o Options) (*Engine, error) {
	trusted := o.MaxOutage != 0
	if err := o.complete(); err != nil {
		return nil, err
	}
	e := &Engine{
		opt:    o,
		base:   time.Now(),
		wake:   make(chan struct{}, 1),
		timer:  time.NewTimer(time.Hour),
		ready:  make(chan struct{}),
		exited: make(chan struct{}),
		done:   make(chan struct{}),
	}
	e.timer.Stop()
	e.backoff = pool.Backoff{Min: e.opt.BackoffMin, Max: e.opt.BackoffMax}
	e.calls.New = func() any { return new(call) }
	e.parts.New = func() any { return new(part) }
	e.waiters.New = func() any { return &waiter{result: make(chan error, 1), alert: make(chan struct{}, 1)} }
	e.mu.outage.trusted = trusted
	e.mu.out.e, e.mu.noticeReady = e, sync.NewCond(&e.mu)
	e.stop, e.stopNow = context.WithCancel(context.Background())
	e.dispatcher = &dispatcher{e: e}
	e.start(e.run)
	e.start(e.sweep)
	e.start(e.dispatcher.run)
	return e, nil
}

// Ready returns a channel that is closed when the engine has obtained its first usable connection.
// The engine dials only when it has a command to send; use [Engine.Ping] to make it connect.
func (e *Engine) Ready() <-chan struct{} { return e.ready }

// Done returns a channel that is closed when all goroutines of the engine have exited, after
// Shutdown or Close. User code that blocks one of them delays this.
func (e *Engine) Done() <-chan struct{} { return e.done }

// Ping sends Options.Ping and waits for its reply.
func (e *Engine) Ping(ctx context.Context) error {
	ping, err := e.newPing()
	if err != nil {
		return e.reject(notSent(nil, err))
	}
	return e.Do(ctx, ping)
}

// now returns the time on the engine's clock: nanoseconds since New. It is never 0, so 0 can mean
// "not set" in the int64 timestamps of this package.
func (e *Engine) now() int64 { return int64(time.Since(e.base)) + 1 }

// start runs f on a goroutine that Done waits for. Panics in user code are recovered where that
// code is called, so a panic that reaches start is an internal fault: the engine closes, and all
// pending calls fail with ErrBroken, each with its own fate.
func (e *Engine) start(f func()) {
	e.goroutines.Add(1)
	go func() {
		defer func() {
			if e.goroutines.Add(-1) == 0 {
				close(e.done)
			}
		}()
		if err := panics.Catch("engine", func() error { f(); return nil }); err != nil {
			e.fault(err)
		}
	}()
}

// run is the engine's main loop. While there is work, it leases a connection, serves it until the
// session is over, and repeats with the calls that remain. It backs off after a failed attempt.
func (e *Engine) run() {
	defer e.finish()
	for e.awaitWork() {
		began, moves := e.now(), e.moves()
		conn, proto, err := e.lease()
		if err == nil {
			err = e.serve(conn, proto)
			began = e.now()
		}
		if err != nil {
			e.pause(e.attemptFailed(err, began, conn), moves)
		}
	}
}

// awaitWork blocks until a call is queued or a connection attempt is requested. It returns false if
// the main loop should exit.
func (e *Engine) awaitWork() bool {
	e.mu.Lock()
	defer e.mu.Unlock()
	for !e.shouldExitLocked() && len(e.mu.queue) == 0 && !e.mu.outage.probe {
		e.mu.outage.deadline = 0 // the next call gets a fresh connection attempt
		e.park()
	}
	e.mu.outage.probe = false
	e.sweepByLocked(e.now() + int64(pruneEvery)) // callers may cancel during a slow lease
	return !e.shouldExitLocked()
}

// shouldExitLocked reports whether the engine is closed, or is shutting down with no pending calls.
func (e *Engine) shouldExitLocked() bool {
	return e.mu.closed || e.mu.stopping && e.mu.pending.calls == 0
}

// park releases the engine's lock, blocks until another goroutine finds dueLocked true and signals
// e.wake, and locks again. The main loop parks between sessions, and the writer during one.
func (e *Engine) park() {
	e.mu.parked = true
	if e.mu.pending.calls == 0 {
		e.mu.outage.idle = true
	}
	e.mu.Unlock()
	defer e.mu.Lock()
	<-e.wake
	if e.mayYield.Load() {
		e.yield()
	}
}

// dueLocked reports whether the parked main loop or writer has work to do.
func (e *Engine) dueLocked() bool {
	if s := e.mu.sess; s != nil {
		return s.dueLocked()
	}
	return e.shouldExitLocked() || len(e.mu.queue) > 0 || e.mu.outage.probe
}

// unparkLocked reports whether the caller must signal e.wake to wake the parked main loop or
// writer. It returns true at most once for each call of park.
func (e *Engine) unparkLocked() bool {
	if !e.mu.parked || !e.dueLocked() {
		return false
	}
	e.mu.parked = false
	e.mayYield.Store(e.worthYieldingLocked())
	return true
}

// change runs f under the engine's lock, then wakes the goroutines that have work as a result.
func (e *Engine) change(f func()) {
	if e.applyChange(f) {
		signal(e.wake)
	}
}

func (e *Engine) applyChange(f func()) (wake bool) {
	e.mu.Lock()
	defer e.mu.Unlock()
	f()
	if e.mu.streamBroke {
		e.mu.streamBroke = false
		e.failUnsentLocked(ErrStreamBroken, nil, func(c *call) bool { return c.section != nil && c.section.broken })
	}
	if e.mu.drained != nil && e.mu.pending.calls == 0 {
		close(e.mu.drained)
		e.mu.drained = nil
	}
	if len(e.mu.out.notices)+len(e.mu.out.samples) > 0 || e.mu.exited {
		e.mu.noticeReady.Signal()
	}
	return e.unparkLocked()
}
