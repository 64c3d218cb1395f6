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

// Callbacks run on two goroutines that other calls depend on: the reader, and the dispatcher, which
// runs completions. A call that would wait for its own goroutine fails with ErrReentrant. A timeout
// cannot distinguish that from a slow callback, so the engine compares goroutine ids. Reading an id
// takes microseconds, so a caller does so only when a deadlock is plausible.

// deadlockCheckAfter is how long a goroutine waits before it checks whether it waits for itself.
const deadlockCheckAfter = 100 * time.Millisecond

var errReaderBlocked = fmt.Errorf("fdengine: a callback such as OnPush or DecodeReply blocks the reader: %w", os.ErrDeadlineExceeded)

// goroutineID returns the id of the calling goroutine, parsed from the header of its stack trace,
// "goroutine 7 [running]:". It returns 0 if parsing fails.
func goroutineID() uint64 {
	var buf [40]byte
	header := bytes.TrimPrefix(buf[:runtime.Stack(buf[:], false)], []byte("goroutine "))
	number, _, _ := bytes.Cut(header, []byte(" "))
	id, _ := strconv.ParseUint(string(number), 10, 64)
	return id
}

// onReader reports whether the caller runs on the reader's goroutine, that is, in a callback.
func (e *Engine) onReader() bool {
	id := e.readerID.Load()
	return id != 0 && id == goroutineID()
}

// blocksReader is a cheap onReader for the hot path. It returns false without checking unless the
// reader is in OnPush or has stalled.
func (e *Engine) blocksReader() bool { return e.checkReentry.Load() && e.onReader() }

// stall is the sweeper's last observation of the reader, used to detect a blocked callback.
type stall struct {
	progress uint64 // the value of reader.progress
	since    int64  // when the sweeper first saw that value
}

// watchReaderLocked schedules a stall check if the reader is delivering replies, because a call
// that is submitted then may come from one of the reader's callbacks.
func (e *Engine) watchReaderLocked() {
	if s := e.mu.sess; s != nil && s.deliveringSince > 0 {
		e.sweepByLocked(s.deliveringSince + int64(deadlockCheckAfter))
	}
}

// checkReaderLocked is the sweeper's check of a reader that is delivering replies. If the reader
// has stalled, each waiting goroutine is woken to check whether it is the reader itself. If the
// stall continues, as when a callback waits through another goroutine or engine, all calls after
// the reader's current batch fail.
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

// dispatchers is the registry of the dispatchers of all engines. It is global because the
// completions of one cluster shard may submit to another. Its lock guards dispatcher.waitsFor and
// is never held together with an engine's lock.
var dispatchers = struct {
	sync.Mutex
	byGoroutine map[uint64]*dispatcher
}{byGoroutine: map[uint64]*dispatcher{}}

// register records that the calling goroutine runs t, for currentDispatcher.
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

// currentDispatcher returns the dispatcher that runs on the calling goroutine, or nil if the caller
// is not in a completion or an Observer.
func currentDispatcher() *dispatcher {
	id := goroutineID()
	dispatchers.Lock()
	defer dispatchers.Unlock()
	return dispatchers.byGoroutine[id]
}

// waitFor records that t waits for the completions of other; a nil other clears the record. It
// returns false if the wait would form a cycle, which is a deadlock. A nil t stands for a goroutine
// that is not a dispatcher, and may always wait.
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

// inCallback reports whether the caller runs on the reader or the dispatcher of e.
func (e *Engine) inCallback() bool { return e.onReader() || currentDispatcher() == e.dispatcher }

// awaitUnless waits until done is closed or ctx is done. After deadlockCheckAfter it calls
// deadlocked once, and returns ErrReentrant if the result is true.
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
