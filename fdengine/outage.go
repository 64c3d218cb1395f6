package fdengine

import (
	"errors"
	"log/slog"
	"slices"
	"time"

	"github.com/fdengine/fullduplex/panics"
	"github.com/fdengine/fullduplex/pool"
)

// outage is the time without an answer: it begins with a failed dial, or with a connection that
// ended before it gave one, and ends with the first real answer. Guarded by the engine's lock.
type outage struct {
	since     int64 // 0 = there is none
	last      int64 // failed attempt
	deadline  int64 // when waiting calls fail even if a dial is in progress; 0 = none
	failures  int   // attempts so far
	err       error // of the last one
	permanent int   // of the last ones, in a row, that will not heal by trying again
	idle      bool  // at some time since the last attempt no call was waiting
	expired   bool  // the deadline has failed the calls that the attempt in progress was made for
	trusted   bool  // the address is believed: a server was reached there, or MaxOutage was set
	probe     bool  // a FailFast command asks for an attempt though nothing waits for it
	loggedAt  int64 // when it was logged last; 0: it was not
}

// maxUntrustedOutage is the longest outage of an address at which no server was ever reached: it is wrong.
const maxUntrustedOutage = 5 * time.Second

// maxPermanentErrors is how often in a row a server must refuse us for good (a wrong password, a bad
// certificate) before that is believed: credentials rotate.
const maxPermanentErrors = 2

// logOutageAfter is how long an outage is not logged. A connection that dies is replaced in less, or the dial
// fails, which the pool logs.
const logOutageAfter = time.Second

// maxWait is how long commands wait; 0 = for ever.
func (o *outage) maxWait(maxOutage time.Duration) int64 {
	if !o.trusted && maxOutage > maxUntrustedOutage {
		maxOutage = maxUntrustedOutage
	}
	return int64(maxOutage)
}

// explain adds to the cause of what ends during an outage why there is no connection.
func (o *outage) explain(cause error) error {
	if o.err == nil {
		return cause
	}
	return &unavailableError{cause, o.err}
}

// leaseTimeout is how long a dial may take, so that it does not outlast MaxOutage; 0 = as long as it
// wants. In an outage that is older a quarter of that must do.
func (e *Engine) leaseTimeout() (timeout time.Duration) {
	e.change(func() {
		if timeout = e.opt.MaxOutage; e.mu.outage.since > 0 {
			timeout = max(timeout-time.Duration(e.now()-e.mu.outage.since), timeout/4)
		}
	})
	return timeout
}

// attemptFailed accounts for an attempt that brought no answer: a dial that began then, or a
// session on conn that ended then. What must not wait any longer ends with its error. It returns the pause
// before the next attempt, which is made in time for the end of the outage.
func (e *Engine) attemptFailed(err error, began int64, conn *pool.Conn) (pause time.Duration) {
	permanent, reached, dial := classify(err)
	e.change(func() {
		o, now := &e.mu.outage, e.now()
		o.trusted = o.trusted || reached
		limit := o.maxWait(e.opt.MaxOutage)
		if o.since == 0 || o.idle && limit > 0 && began-o.last > limit {
			o.since = began // also after a long silence, since nobody knows what was then
		}
		o.last, o.err, o.idle = now, err, false
		e.mu.lastFailure = connFailure{err, now}
		o.failures++
		if o.permanent++; !permanent {
			o.permanent = 0
		}
		elapsed := now - o.since
		if !dial && elapsed >= int64(logOutageAfter) && (o.loggedAt == 0 || now-o.loggedAt >= int64(time.Minute)) {
			o.loggedAt = now
			e.opt.Logger.Log(slog.LevelWarn, "no answer from the server", "server", peer{conn}, "reason", err,
				"for", time.Duration(elapsed).Round(time.Second))
		}
		all := o.permanent >= maxPermanentErrors || limit > 0 && elapsed >= limit && !o.expired
		e.failUnsentLocked(ErrUnavailable, nil, func(c *call) bool { return all || c.spec.FailFast })
		e.pruneLocked()
		pause, o.deadline = e.backoff.Pause(o.failures), 0
		if limit > elapsed {
			pause = min(pause, time.Duration(limit-elapsed))
			o.deadline = o.since + min(limit, int64(maxDuration)) + int64(tick)
			e.sweepByLocked(o.deadline)
		} else if o.expired {
			pause = 0
		} else if limit > 0 { // a new call waits for this pause and one dial: see patience
			pause = min(pause, time.Duration(limit/2))
		}
		o.expired = false
	})
	return pause
}

// expireOutageLocked fails the waiting calls when the last dial runs past MaxOutage.
func (e *Engine) expireOutageLocked(due func(int64) bool) {
	if o := &e.mu.outage; o.deadline != 0 && due(o.deadline) {
		if o.deadline = 0; e.mu.sess == nil {
			o.expired = true
			e.failUnsentLocked(ErrUnavailable, nil, func(*call) bool { return true })
		}
	}
}

// classify asks an error, whose methods may be anybody's, whether it will not heal by trying again,
// whether it comes from a server of the kind that is wanted, and whether it is that of a pool's dial.
func classify(err error) (permanent, reached, dial bool) {
	_ = panics.Isolate("error", func() error {
		permanent = pool.IsPermanent(err)
		var d *pool.DialError
		dial = errors.As(err, &d)
		reached = !dial || d.Phase != pool.PhaseConnect && !errors.Is(err, pool.ErrForeign)
		return nil
	})
	return permanent, reached, dial
}

// pruneLocked drops those that have their outcome from the queue and from those that wait for
// later, and gives their room back.
func (e *Engine) pruneLocked() {
	e.mu.queue, e.mu.delayed = e.filterLiveLocked(e.mu.queue, queued), e.filterLiveLocked(e.mu.delayed, queued)
	e.mu.requeued = min(e.mu.requeued, len(e.mu.queue))
	finished := func(c *call) bool { return c.state.Load() != queued }
	e.mu.bypassed, e.mu.waiting = slices.DeleteFunc(e.mu.bypassed, finished), slices.DeleteFunc(e.mu.waiting, finished)
	e.acceptWaitingLocked()
}

// peer is the server at the other end of a connection, if there is one, for the log. The connection
// is asked when the line is written: it may be anybody's code.
type peer struct{ *pool.Conn }

// LogValue implements slog.LogValuer.
func (p peer) LogValue() slog.Value {
	if p.Conn == nil {
		return slog.Value{}
	}
	return slog.StringValue(p.RemoteAddr().String())
}

// endOutageLocked ends the outage, with the first real answer.
func (e *Engine) endOutageLocked(now int64) {
	if o := &e.mu.outage; o.loggedAt != 0 {
		e.opt.Logger.Log(slog.LevelInfo, "the server answers again", "server", peer{e.mu.sess.conn}, "after", time.Duration(now-o.since).Round(time.Second))
	}
	e.mu.outage = outage{trusted: true}
}

// moves is closed when the leaser learns that connections lead elsewhere from now on, if it can tell:
// then there is no point in waiting for the old place.
func (e *Engine) moves() (moved <-chan struct{}) {
	if l, ok := e.opt.Leaser.(interface{ Moves() <-chan struct{} }); ok {
		_ = panics.Isolate("Moves", func() error { moved = l.Moves(); return nil })
	}
	return moved
}

// pause waits, unless there is nothing left to wait for.
func (e *Engine) pause(d time.Duration, moved <-chan struct{}) {
	t := time.NewTimer(d)
	defer t.Stop()
	select {
	case <-t.C:
	case <-moved:
	case <-e.stop.Done():
	}
}
