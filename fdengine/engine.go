package fdengine

import (
	"context"
	"sync"
	"sync/atomic"
	"time"

	"github.com/fdengine/fullduplex/panics"
	"github.com/fdengine/fullduplex/pool"
)

// Engine streams the commands of many callers over one connection at a time. All methods are safe
// for concurrent use.
type Engine struct {
	opt        Options
	backoff    pool.Backoff
	base       time.Time // the clock's zero
	dispatcher *dispatcher
	hint       sizeHint

	readerID     atomic.Uint64 // the goroutine of the latest reader
	checkReentry atomic.Bool   // the reader is in OnPush or has stalled: waiters check whether they are it

	calls, parts, waiters sync.Pool
	rejected, panicked    atomic.Uint64

	wake       chan struct{}   // cap 1: the engine goroutine
	timer      *time.Timer     // the sweeper's
	stop       context.Context // ends when nothing more is to be waited for: dials, pauses, the sweeper
	stopNow    context.CancelFunc
	ready      chan struct{}
	readyOnce  sync.Once
	exited     chan struct{} // the engine goroutine has
	done       chan struct{}
	goroutines atomic.Int64 // goroutines

	woken     atomic.Int64 // callers that were woken and have not run yet
	mayYield  atomic.Bool  // the writer was woken for a batch that a yield may enlarge
	yieldFrom int64        // the writer does not yield before this time; only it uses the field

	// mu guards everything the engine owes. What it guards is only touched in functions that unlock
	// in a defer, and never during I/O, a channel operation that may block, or user code.
	mu struct {
		sync.Mutex
		queue        []*call // accepted, waiting to be written, oldest first
		requeued     int     // of them, from the head: came back and go before all others
		bypassed     []*call // wait, oldest first, until completions have been told: Submits that were passed by
		waiting      []*call // found no room, oldest first; not accepted yet; those in passed came before them
		delayed      []*call // refused with "later"; they return to the queue at delayedUntil
		delayedUntil int64
		pending      load    // of all that was accepted and is still queued, in flight or to come back
		resend       []*call // what goes again when this connection has ended, oldest first
		sess         *session
		outage       outage
		lastFailure  connFailure // the last one
		out          outcomes    // not yet told
		noticeReady  *sync.Cond  // there is something to tell, or the engine has ended
		count        Stats
		parked       bool  // the engine goroutine waits to be woken
		sweepAt      int64 // when the timer fires; 0 = it does not
		spare        [][]*call

		hasDeadlines bool // a call with a deadline was submitted at some time, so sweeps look for expired calls

		drained        chan struct{} // closed when nothing is owed; made by the first Flush that waits for that
		streamBroke    bool          // Streams broke in this change
		needsSlowStart bool          // a connection died with something unanswered: the next one goes on trial
		safeBatch      int           // calls that the server took at once: a connection on trial died with twice as many
		safeBatchCalls int           // how many calls are still to go no more than that at a time
		stopping       bool          // Shutdown or Close: nothing new is accepted
		closed         bool          // Close, or a fault of our own: nothing more is sent
		closedAt       int64         // since when
		broken         bool          // it was a fault of our own
		exited         bool          // the engine goroutine has, and nothing is owed
	}
}

// New starts an engine. It dials nothing before there is work. Options are checked as Validate
// does.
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

// Ready is closed when the engine has had its first usable connection. The engine dials only when
// there is work: Ping is the way to ask for one.
func (e *Engine) Ready() <-chan struct{} { return e.ready }

// Done is closed when all goroutines of the engine have ended, after Shutdown or Close. User code
// that blocks delays it.
func (e *Engine) Done() <-chan struct{} { return e.done }

// Ping sends Options.Ping and waits for its reply.
func (e *Engine) Ping(ctx context.Context) error {
	ping, err := e.newPing()
	if err != nil {
		return e.reject(notSent(nil, err))
	}
	return e.Do(ctx, ping)
}

// now is the time since the engine was made, never 0.
func (e *Engine) now() int64 { return int64(time.Since(e.base)) + 1 }

// start runs f on a goroutine that Done waits for. User code is behind borders of its own, so a
// panic that arrives here is a fault of the engine: it stops with ErrBroken, and everything it owes
// ends by its fate.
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

// run is the engine goroutine. While there is work it gets a connection, writes until that ends,
// and starts over with what is owed.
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

// awaitWork parks until something is owed. False: the engine is to end.
func (e *Engine) awaitWork() bool {
	e.mu.Lock()
	defer e.mu.Unlock()
	for !e.shouldExitLocked() && len(e.mu.queue) == 0 && !e.mu.outage.probe {
		e.mu.outage.deadline = 0 // the next call gets an attempt of its own
		e.park()
	}
	e.mu.outage.probe = false
	e.sweepByLocked(e.now() + int64(pruneEvery)) // a lease may take long, and callers leave meanwhile
	return !e.shouldExitLocked()
}

// shouldExitLocked says whether the engine is to end: closed, or asked to with nothing owed.
func (e *Engine) shouldExitLocked() bool {
	return e.mu.closed || e.mu.stopping && e.mu.pending.calls == 0
}

// park lets go of the lock until somebody finds that due is true.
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

// dueLocked says whether the engine goroutine, parked, has something to do.
func (e *Engine) dueLocked() bool {
	if s := e.mu.sess; s != nil {
		return s.dueLocked()
	}
	return e.shouldExitLocked() || len(e.mu.queue) > 0 || e.mu.outage.probe
}

// unparkLocked says whether the caller, once he has let go of the lock, must signal the engine
// goroutine: once for each time that it waits.
func (e *Engine) unparkLocked() bool {
	if !e.mu.parked || !e.dueLocked() {
		return false
	}
	e.mu.parked = false
	e.mayYield.Store(e.worthYieldingLocked())
	return true
}

// change runs f under the lock and wakes whom that concerns.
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
