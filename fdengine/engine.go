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
	opt     Options
	backoff pool.Backoff
	base    time.Time // the clock's zero
	teller  *teller
	hint    sizeHint

	readerID atomic.Uint64 // the goroutine of the latest reader
	suspect  atomic.Bool   // the reader is in OnPush or has stalled: waiters check whether they are it

	calls, parts, entries sync.Pool
	rejected, panicked    atomic.Uint64

	wake      chan struct{}   // cap 1: the engine goroutine
	timer     *time.Timer     // the sweeper's
	stop      context.Context // ends when nothing more is to be waited for: dials, pauses, the sweeper
	stopNow   context.CancelFunc
	ready     chan struct{}
	readyOnce sync.Once
	ended     chan struct{} // the engine goroutine has
	done      chan struct{}
	alive     atomic.Int64 // goroutines

	woken     atomic.Int64 // callers that were woken and have not run yet
	mayYield  atomic.Bool  // the writer was woken for a batch that a yield may enlarge
	yieldFrom int64        // the writer does not yield before this time; only it uses the field

	// mu guards everything the engine owes. What it guards is only touched in functions that unlock
	// in a defer, and never during I/O, a channel operation that may block, or user code.
	mu struct {
		sync.Mutex
		queue    []*call // accepted, waiting to be written, oldest first
		returned int     // of them, from the head: came back and go before all others
		passed   []*call // wait, oldest first, until completions have been told: Submits that were passed by
		waiting  []*call // found no room, oldest first; not accepted yet; those in passed came before them
		later    []*call // refused with "later"; they return to the queue at laterAt
		laterAt  int64
		held     load    // of all that was accepted and is still queued, in flight or to come back
		resend   []*call // what goes again when this connection has ended, oldest first
		sess     *session
		outage   outage
		lost     loss       // the last one
		out      outcomes   // not yet told
		tell     *sync.Cond // there is something to tell, or the engine has ended
		count    Stats
		parked   bool  // the engine goroutine waits to be woken
		sweepAt  int64 // when the timer fires; 0 = it does not
		spare    [][]*call

		deadlines bool // a call with a deadline was submitted at some time, so sweeps look for expired calls

		quiet      chan struct{} // closed when nothing is owed; made by the first Flush that waits for that
		gaps       bool          // Streams broke in this change
		suspicious bool          // a connection died with something unanswered: the next one goes on trial
		bears      int           // calls that the server took at once: a connection on trial died with twice as many
		cautious   int           // how many calls are still to go no more than that at a time
		stopping   bool          // Shutdown or Close: nothing new is accepted
		closed     bool          // Close, or a fault of our own: nothing more is sent
		closedAt   int64         // since when
		broken     bool          // it was a fault of our own
		ended      bool          // the engine goroutine has, and nothing is owed
	}
}

// New starts an engine. It dials nothing before there is work. Options are checked as Validate
// does.
func New(o Options) (*Engine, error) {
	believed := o.MaxOutage != 0
	if err := o.complete(); err != nil {
		return nil, err
	}
	e := &Engine{
		opt:   o,
		base:  time.Now(),
		wake:  make(chan struct{}, 1),
		timer: time.NewTimer(time.Hour),
		ready: make(chan struct{}),
		ended: make(chan struct{}),
		done:  make(chan struct{}),
	}
	e.timer.Stop()
	e.backoff = pool.Backoff{Min: e.opt.BackoffMin, Max: e.opt.BackoffMax}
	e.calls.New = func() any { return new(call) }
	e.parts.New = func() any { return new(part) }
	e.entries.New = func() any { return &entry{result: make(chan error, 1), alert: make(chan struct{}, 1)} }
	e.mu.outage.known = believed
	e.mu.out.e, e.mu.tell = e, sync.NewCond(&e.mu)
	e.stop, e.stopNow = context.WithCancel(context.Background())
	e.teller = &teller{e: e}
	e.start(e.run)
	e.start(e.sweep)
	e.start(e.teller.run)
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
	e.alive.Add(1)
	go func() {
		defer func() {
			if e.alive.Add(-1) == 0 {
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
	for !e.overLocked() && len(e.mu.queue) == 0 && !e.mu.outage.probe {
		e.mu.outage.deadline = 0 // the next call gets an attempt of its own
		e.park()
	}
	e.mu.outage.probe = false
	e.sweepByLocked(e.now() + int64(pruneEvery)) // a lease may take long, and callers leave meanwhile
	return !e.overLocked()
}

// overLocked says whether the engine is to end: closed, or asked to with nothing owed.
func (e *Engine) overLocked() bool {
	return e.mu.closed || e.mu.stopping && e.mu.held.calls == 0
}

// park lets go of the lock until somebody finds that due is true.
func (e *Engine) park() {
	e.mu.parked = true
	if e.mu.held.calls == 0 {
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
	return e.overLocked() || len(e.mu.queue) > 0 || e.mu.outage.probe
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
	if e.changed(f) {
		signal(e.wake)
	}
}

func (e *Engine) changed(f func()) (wake bool) {
	e.mu.Lock()
	defer e.mu.Unlock()
	f()
	if e.mu.gaps {
		e.mu.gaps = false
		e.endUnsentLocked(ErrStreamBroken, nil, func(c *call) bool { return c.section != nil && c.section.broken })
	}
	if e.mu.quiet != nil && e.mu.held.calls == 0 {
		close(e.mu.quiet)
		e.mu.quiet = nil
	}
	if len(e.mu.out.told)+len(e.mu.out.samples) > 0 || e.mu.ended {
		e.mu.tell.Signal()
	}
	return e.unparkLocked()
}
