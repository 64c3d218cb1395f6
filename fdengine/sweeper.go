package fdengine

import (
	"context"
	"errors"
	"fmt"
	"math"
	"os"
	"time"

	"github.com/fdengine/fullduplex/panics"
)

// The sweeper looks after time. Whoever makes something that has a time of its own calls sweepByLocked;
// there is one timer, which fires at the earliest of them, and never twice within a tick.
const (
	tick         = 5 * time.Millisecond
	pruneEvery   = 100 * time.Millisecond // of what nobody is about to take out, for those whose callers left
	closeGrace   = 100 * time.Millisecond // Close, for user code that keeps the reader or the writer
	drainTimeout = 5 * time.Second        // a session that ends, for each reply, where there is no ReadTimeout
)

var (
	errReadTimeout  = fmt.Errorf("fdengine: no reply within ReadTimeout: %w", os.ErrDeadlineExceeded)
	errWriteTimeout = fmt.Errorf("fdengine: no bytes written within WriteTimeout: %w", os.ErrDeadlineExceeded)
	errNoPing       = errors.New("fdengine: Options.Ping is not set")
)

// sweepByLocked makes the sweeper look at time at.
func (e *Engine) sweepByLocked(at int64) {
	if e.mu.sweepAt == 0 || at < e.mu.sweepAt {
		e.mu.sweepAt = at
		e.timer.Reset(time.Duration(at - e.now()))
	}
}

// watchDeadlineLocked schedules the sweeper for the deadline of c, if it has one.
func (e *Engine) watchDeadlineLocked(c *call) {
	if c.deadline != 0 {
		e.mu.hasDeadlines = true
		e.sweepByLocked(c.deadline)
	}
}

// sweep is the sweeper's goroutine.
func (e *Engine) sweep() {
	for {
		select {
		case <-e.timer.C:
		case <-e.exited:
			return
		}
		var late error
		var s *session
		ping := false
		e.change(func() {
			s = e.mu.sess
			late, ping = e.sweepLocked()
		})
		switch {
		case late != nil:
			e.start(func() { s.kill(late) }) // to close it may take long
		case ping:
			e.idlePing()
		}
	}
}

// sweepLocked ends what is late and sets the timer for the next time. late: the session must end for
// that.
func (e *Engine) sweepLocked() (late error, ping bool) {
	now := e.now()
	e.mu.sweepAt = 0
	next := int64(math.MaxInt64)
	due := func(at int64) bool { // whether at has come; else it is a time to look again
		if at > now {
			next = min(next, at)
		}
		return at <= now
	}
	e.expireLocked(due)
	e.expireOutageLocked(due)
	if s := e.mu.sess; s != nil && s.deliveringSince > 0 && !e.mu.closed {
		s.checkReaderLocked(due)
	}
	if len(e.mu.delayed) > 0 && due(e.mu.delayedUntil) {
		delayed := e.mu.delayed
		e.mu.delayed = nil
		e.requeueLocked(0, delayed...)
	}
	switch s := e.mu.sess; {
	case e.mu.closed:
		if due(e.mu.closedAt + int64(closeGrace)) {
			e.failAllLocked()
		}
	case s != nil && !s.dead:
		late, ping = s.checkTimeoutsLocked(due)
	}
	if len(e.mu.delayed)+len(e.mu.bypassed)+len(e.mu.waiting) > 0 || e.mu.sess == nil && len(e.mu.queue) > 0 {
		e.pruneLocked()
		due(now + int64(pruneEvery))
	}
	if next != math.MaxInt64 {
		e.sweepByLocked(max(next, now+int64(tick)))
	}
	return late, ping
}

// checkTimeoutsLocked says whether the connection has been silent, stuck or idle for too long.
func (s *session) checkTimeoutsLocked(due func(int64) bool) (late error, ping bool) {
	o := &s.e.opt
	limit := int64(o.ReadTimeout)
	if limit == 0 && s.ending != reasonNone {
		limit = int64(drainTimeout)
	}
	if s.deliveringSince > 0 {
		due(s.e.now() + int64(tick)) // the reader is at calls that nobody else can look at
	} else if s.replyDueSince > 0 && limit > 0 && due(s.replyDueSince+limit) {
		return errReadTimeout, false
	}
	if s.writeBy > 0 && due(s.writeBy) {
		return errWriteTimeout, false
	}
	idle := s.inFlightLoad.calls == 0 && len(s.e.mu.queue) == 0
	if o.IdleRelease > 0 && due(s.usedAt+int64(o.IdleRelease)) && idle {
		s.retireLocked(reasonIdle, nil)
		return nil, false
	}
	if o.PingEvery > 0 && o.Ping != nil && due(max(s.repliedAt, s.pingedAt)+int64(o.PingEvery)) {
		s.pingedAt = s.e.now() // not again at once, should it fail
		due(s.pingedAt + int64(o.PingEvery))
		return nil, idle
	}
	return nil, false
}

// expireLocked ends what was to have its outcome by now.
func (e *Engine) expireLocked(due func(int64) bool) {
	if !e.mu.hasDeadlines {
		return
	}
	late := func(c *call) bool { return c.deadline != 0 && due(c.deadline) }
	e.failUnsentLocked(ErrTimeout, context.DeadlineExceeded, late)
	if s := e.mu.sess; s != nil {
		s.eachInFlightLocked(func(c *call) {
			if late(c) && e.failInFlightLocked(c, ErrTimeout, context.DeadlineExceeded) {
				e.breakStreamLocked(c)
			}
		})
	}
}

// idlePing asks a connection that has been idle whether it is still alive: if not, ReadTimeout
// finds out. Nobody waits for the answer, and it is never sent again.
func (e *Engine) idlePing() {
	c := e.calls.Get().(*call)
	c.done = pingCompletion{}
	ping, err := e.newPing()
	if err == nil {
		err = panics.Isolate("Ping", func() error { return e.prepare(context.Background(), c, idlePing{ping}) })
	}
	if err != nil {
		e.recordPanic(err)
	} else {
		_, err = e.submit(c, false) // an error: it is idle no more, or closed
	}
	if err != nil {
		e.release(c)
	}
}

type idlePing struct{ Command }

// pingCompletion is told the outcome of an idle ping.
type pingCompletion struct{}

func (pingCompletion) Complete(Command, error) {}

func (e *Engine) newPing() (ping Command, err error) {
	if e.opt.Ping == nil {
		return nil, errNoPing
	}
	err = panics.Isolate("Ping", func() error { ping = e.opt.Ping(); return nil })
	return ping, err
}
