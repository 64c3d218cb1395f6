package fdengine

import (
	"bytes"
	"cmp"
	"context"
	"fmt"
	"os"
	"runtime"
	"strconv"
	"sync"
	"time"
)

// Callbacks run on two goroutines that other calls depend on: the reader, and the teller, which runs
// completions. A call that would wait for its own goroutine fails with ErrReentrant. A timeout
// cannot tell that from a slow callback, so the engine compares goroutine ids. Reading one takes
// microseconds: a caller does so only when there is a reason for suspicion.

// deadlockCheckAfter is how long a wait lasts before the waiter checks whether it waits for itself.
const deadlockCheckAfter = 100 * time.Millisecond

var errReaderBlocked = fmt.Errorf("fdengine: a callback such as OnPush or DecodeReply blocks the reader: %w", os.ErrDeadlineExceeded)

// goroutineID parses the header of a stack trace, "goroutine 7 [running]:". It is 0 if that fails.
func goroutineID() uint64 {
	var buf [40]byte
	header := bytes.TrimPrefix(buf[:runtime.Stack(buf[:], false)], []byte("goroutine "))
	number, _, _ := bytes.Cut(header, []byte(" "))
	id, _ := strconv.ParseUint(string(number), 10, 64)
	return id
}

// onReader reports whether the caller is a callback on the reader.
func (e *Engine) onReader() bool {
	id := e.readerID.Load()
	return id != 0 && id == goroutineID()
}

// blocksReader is onReader for the hot path: false unless the reader is in OnPush or has stalled.
func (e *Engine) blocksReader() bool { return e.checkReentry.Load() && e.onReader() }

// stall is the sweeper's record of a reader that makes no progress.
type stall struct {
	progress uint64 // of the reader
	since    int64
}

// watchReaderLocked schedules a check of the reader if a new call may come from one of its callbacks.
func (e *Engine) watchReaderLocked() {
	if s := e.mu.sess; s != nil && s.deliveringSince > 0 {
		e.sweepByLocked(s.deliveringSince + int64(deadlockCheckAfter))
	}
}

// checkReaderLocked runs while the reader hands out replies. If it has stalled, every waiter checks
// whether it is the cause. If the stall goes on, as when the callback waits through another
// goroutine or engine, the calls behind it fail.
func (s *session) checkReaderLocked(due func(int64) bool) {
	e, now := s.e, s.e.now()
	due(now + int64(deadlockCheckAfter))
	if progress := s.reader.progress.Load(); progress != s.stall.progress || s.stall.since < s.deliveringSince {
		s.stall = stall{progress, now}
	}
	if !due(s.stall.since + int64(deadlockCheckAfter)) {
		return
	}
	if !e.checkReentry.Swap(true) {
		for _, calls := range [][]*call{e.mu.queue, e.mu.bypassed, e.mu.waiting} {
			for _, c := range calls {
				c.alertLocked()
			}
		}
		s.eachInFlightLocked((*call).alertLocked)
	}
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

// alertLocked makes the goroutine that waits for c check for a deadlock.
func (c *call) alertLocked() {
	if c.details != nil && c.waiter != nil {
		signal(c.waiter.alert)
	} else if c.done == nil {
		signal(c.ready)
	}
}

// dispatchers holds the tellers of all engines, because the completions of a cluster's shards submit to
// each other. Its lock guards teller.waitsFor and is never held together with an engine's.
var dispatchers = struct {
	sync.Mutex
	byGoroutine map[uint64]*dispatcher
}{byGoroutine: map[uint64]*dispatcher{}}

// register records the calling goroutine as t's.
func (t *dispatcher) register() (unregister func()) {
	id := goroutineID()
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

// currentDispatcher returns the teller whose callback is the caller, or nil.
func currentDispatcher() *dispatcher {
	id := goroutineID()
	dispatchers.Lock()
	defer dispatchers.Unlock()
	return dispatchers.byGoroutine[id]
}

// waitFor records that t waits for the completions of other; nil ends the wait. It returns false if
// that would close a cycle. A nil t is any other goroutine, which may always wait.
func (t *dispatcher) waitFor(other *dispatcher) bool {
	if t == nil {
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

// inCallback reports whether the caller is a callback on the reader or the teller of e.
func (e *Engine) inCallback() bool { return e.onReader() || currentDispatcher() == e.dispatcher }

// awaitUnless waits for done or ctx. If that takes long and deadlocked is true, it returns ErrReentrant.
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
