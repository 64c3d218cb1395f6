package fdengine

import (
	"cmp"
	"context"
	"fmt"
	"os"
	"sync"
	"time"

	"github.com/fdengine/fullduplex/internal/goroutine"
)

// Callbacks run on two goroutines that other calls depend on: the reader, and the dispatcher, which
// runs completions. A call that would wait for its own goroutine fails with ErrReentrant. A timeout
// cannot distinguish that from a slow callback, so the engine compares goroutine ids. That walks the
// caller's stack, so a caller does so only when a deadlock is plausible. In an overloaded process
// every caller may have to, because a reader that waits for a thread looks blocked.

// deadlockCheckAfter is how long a wait must last before the engine checks for a deadlock, in which
// a callback waits for work that only its own goroutine can do.
const deadlockCheckAfter = 100 * time.Millisecond

var errReaderBlocked = fmt.Errorf("fdengine: a callback such as OnPush or DecodeReply blocks the reader: %w", os.ErrDeadlineExceeded)

// onReader reports whether it is called on the goroutine that reads replies, that is, from a
// callback such as OnPush or DecodeReply.
func (e *Engine) onReader() bool { return goroutine.Is(e.readerID.Load()) }

// blocksReader reports whether it is called on the goroutine that reads replies, where waiting for
// a reply would deadlock. The check is slow, so it is skipped, with the result false, unless that
// goroutine is in OnPush or seems to be stuck. A Do that was let through is woken to check again
// once the reader does get stuck.
func (e *Engine) blocksReader() bool { return e.checkReentry.Load() && e.onReader() }

// stall records when the reader was last seen to make progress, so that the timeout goroutine (the
// sweeper) can detect a callback that blocks the reader.
type stall struct {
	// progress is how many times the reader had tried to parse a frame when it was last looked at.
	// If that count has not changed by the next look, the reader may be stuck.
	progress uint64
	// since is when the reader was last seen to have done any work, in nanoseconds on the engine's
	// clock (Engine.now).
	since int64
}

// watchReaderLocked schedules a deadlock check if a call is submitted while the reader is running
// callbacks such as DecodeReply. If such a callback has called Do, it blocks the very goroutine
// that would read its reply.
func (e *Engine) watchReaderLocked() {
	if s := e.mu.sess; s != nil && s.deliveringSince > 0 {
		e.sweepByLocked(s.deliveringSince + int64(deadlockCheckAfter))
	}
}

// checkReaderLocked detects a callback that blocks the reader, so that no replies are read. After a
// short stall it wakes each goroutine that waits in Do or Submit. Each checks whether it is the
// reader itself, and if so fails with ErrReentrant. After a long stall all pending calls fail,
// except those in the batch that the reader is processing.
//
// The engine's timer goroutine calls it. due(t) reports whether time t has passed, and otherwise
// schedules another check for t.
func (s *session) checkReaderLocked(due func(int64) bool) {
	e := s.e
	now := s.e.now()
	// Passing a future time to due schedules the next check.
	due(now + int64(deadlockCheckAfter))

	if progress := s.reader.progress.Load(); progress != s.stall.progress || s.stall.since < s.deliveringSince {
		s.stall = stall{progress, now}
	}
	if !due(s.stall.since + int64(deadlockCheckAfter)) {
		return
	}

	// The reader has stalled. Wake each waiting goroutine, to check whether it is the reader.
	if !e.checkReentry.Swap(true) {
		for _, calls := range [][]*call{e.mu.queue, e.mu.bypassed, e.mu.waiting} {
			for _, c := range calls {
				c.alertLocked()
			}
		}
		s.eachInFlightLocked((*call).alertLocked)
	}

	// If the stall continues, as when a callback waits through another goroutine or engine, fail
	// all calls after the reader's current batch.
	limit := max(3*min(cmp.Or(e.opt.ReadTimeout, drainTimeout), maxDuration/3), time.Second)
	if due(s.stall.since + int64(limit)) {
		e.failUnsentLocked(nil, errReaderBlocked, func(*call) bool { return true })
		s.eachInFlightLocked(func(c *call) {
			if e.failInFlightLocked(c, nil, errReaderBlocked) {
				e.breakStreamLocked(c)
			}
		})
	}
}

// alertLocked wakes the goroutine that is blocked on c, if any, so that it checks whether its wait
// is a deadlock.
func (c *call) alertLocked() {
	if c.details != nil && c.waiter != nil {
		signal(c.waiter.alert)
	} else if c.done == nil {
		signal(c.ready)
	}
}

// dispatchers maps goroutine ids to the dispatchers of all engines, for deadlock detection. It is
// global because a completion of one engine may submit to another, as in a cluster. Its lock also
// guards dispatcher.waitsFor, and is never held together with an engine's lock.
var dispatchers = struct {
	sync.Mutex
	byGoroutine map[uint64]*dispatcher
}{byGoroutine: map[uint64]*dispatcher{}}

// register marks the calling goroutine as the one on which t runs an engine's callbacks. Deadlock
// detection uses the mark to recognize calls that are made from such a callback.
func (t *dispatcher) register() (unregister func()) {
	id := goroutine.ID()
	dispatchers.Lock()
	defer dispatchers.Unlock()

	if id != 0 {
		dispatchers.byGoroutine[id] = t
	}

	return func() {
		dispatchers.Lock()
		defer dispatchers.Unlock()
		delete(dispatchers.byGoroutine, id)
	}
}

// currentDispatcher returns the dispatcher that runs on the calling goroutine, or nil if the caller
// is not in a completion or an Observer.
func currentDispatcher() *dispatcher {
	id := goroutine.OwnID()
	if id == 0 {
		return nil
	}

	dispatchers.Lock()
	defer dispatchers.Unlock()
	return dispatchers.byGoroutine[id]
}

// waitFor records that t, the goroutine that runs one engine's callbacks, is about to wait for
// other. That happens when a callback submits to an engine with too many callbacks left to run. It
// returns false if the wait would deadlock, because other is t or is waiting for t, directly or
// not. waitFor(nil) records that the wait is over.
func (t *dispatcher) waitFor(other *dispatcher) bool {
	if t == nil { // the caller is not a dispatcher, so it cannot be part of a cycle
		return true
	}

	dispatchers.Lock()
	defer dispatchers.Unlock()
	for next := other; next != nil; next = next.waitsFor {
		if next == t {
			return false
		}
	}

	t.waitsFor = other
	return true
}

// inCallback reports whether it is called from one of e's callbacks, that is, on the goroutine that
// reads replies or the one that runs completions.
func (e *Engine) inCallback() bool { return e.onReader() || currentDispatcher() == e.dispatcher }

// awaitUnless waits until the done channel is closed or ctx ends. If that takes longer than
// deadlockCheckAfter, it calls deadlocked() once, and gives up with ErrReentrant if the result is
// true.
func awaitUnless(ctx context.Context, done <-chan struct{}, deadlocked func() bool) error {
	check := time.NewTimer(deadlockCheckAfter)
	defer check.Stop()

	for {
		select {
		case <-done:
			return nil
		case <-ctx.Done():
			return ctx.Err()
		case <-check.C:
			if deadlocked() {
				return ErrReentrant
			}
		}
	}
}
