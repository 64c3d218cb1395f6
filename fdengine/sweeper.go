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
	tick       = 5 * time.Millisecond
	pruneEvery = 100 * time.Millisecond // of what nobody is about to take out, for those whose callers left
	closeWaits = 100 * time.Millisecond // Close, for user code that keeps the reader or the writer
	drainWaits = 5 * time.Second        // a session that ends, for each reply, where there is no ReadTimeout
)

var (
	errNoReply = fmt.Errorf("fdengine: no reply within ReadTimeout: %w", os.ErrDeadlineExceeded)
	errStuck   = fmt.Errorf("fdengine: no bytes written within WriteTimeout: %w", os.ErrDeadlineExceeded)
	errNoPing  = errors.New("fdengine: Options.Ping is not set")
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
	if c.settleBy != 0 {
		e.mu.deadlines = true
		e.sweepByLocked(c.settleBy)
	}
}

// sweep is the sweeper's goroutine.
func (e *Engine) sweep() {
	for {
		select {
		case <-e.timer.C:
		case <-e.ended:
			return
		}
		var late error
		var s *session
		ping := false
		e.change(func() {
			s = e.mu.sess
			late, ping = e.lookLocked()
		})
		switch {
		case late != nil:
			e.start(func() { s.kill(late) }) // to close it may take long
		case ping:
			e.idlePing()
		}
	}
}

// lookLocked ends what is late and sets the timer for the next time. late: the session must end for
// that.
func (e *Engine) lookLocked() (late error, ping bool) {
	now := e.now()
	e.mu.sweepAt = 0
	next := int64(math.MaxInt64)
	by := func(at int64) bool { // whether at has come; else it is a time to look again
		if at > now {
			next = min(next, at)
		}
		return at <= now
	}
	e.expireLocked(by)
	e.expireOutageLocked(by)
	if s := e.mu.sess; s != nil && s.handsOut > 0 && !e.mu.closed {
		s.checkReaderLocked(by)
	}
	if len(e.mu.later) > 0 && by(e.mu.laterAt) {
		later := e.mu.later
		e.mu.later = nil
		e.comeBackLocked(0, later...)
	}
	switch s := e.mu.sess; {
	case e.mu.closed:
		if by(e.mu.closedAt + int64(closeWaits)) {
			e.endAllLocked()
		}
	case s != nil && !s.dead:
		late, ping = s.lookLocked(by)
	}
	if len(e.mu.later)+len(e.mu.passed)+len(e.mu.waiting) > 0 || e.mu.sess == nil && len(e.mu.queue) > 0 {
		e.pruneLocked()
		by(now + int64(pruneEvery))
	}
	if next != math.MaxInt64 {
		e.sweepByLocked(max(next, now+int64(tick)))
	}
	return late, ping
}

// lookLocked says whether the connection has been silent, stuck or idle for too long.
func (s *session) lookLocked(by func(int64) bool) (late error, ping bool) {
	o := &s.e.opt
	most := int64(o.ReadTimeout)
	if most == 0 && s.ending != reasonNone {
		most = int64(drainWaits)
	}
	if s.handsOut > 0 {
		by(s.e.now() + int64(tick)) // the reader is at calls that nobody else can look at
	} else if s.owed > 0 && most > 0 && by(s.owed+most) {
		return errNoReply, false
	}
	if s.writeBy > 0 && by(s.writeBy) {
		return errStuck, false
	}
	idle := s.flying.calls == 0 && len(s.e.mu.queue) == 0
	if o.IdleRelease > 0 && by(s.used+int64(o.IdleRelease)) && idle {
		s.retireLocked(reasonIdle, nil)
		return nil, false
	}
	if o.PingEvery > 0 && o.Ping != nil && by(max(s.replied, s.pinged)+int64(o.PingEvery)) {
		s.pinged = s.e.now() // not again at once, should it fail
		by(s.pinged + int64(o.PingEvery))
		return nil, idle
	}
	return nil, false
}

// expireLocked ends what was to have its outcome by now.
func (e *Engine) expireLocked(by func(int64) bool) {
	if !e.mu.deadlines {
		return
	}
	late := func(c *call) bool { return c.settleBy != 0 && by(c.settleBy) }
	e.endUnsentLocked(ErrTimeout, context.DeadlineExceeded, late)
	if s := e.mu.sess; s != nil {
		s.eachInFlightLocked(func(c *call) {
			if late(c) && e.endInFlightLocked(c, ErrTimeout, context.DeadlineExceeded) {
				e.breaksLocked(c)
			}
		})
	}
}

// idlePing asks a connection that has been idle whether it is still alive: if not, ReadTimeout
// finds out. Nobody waits for the answer, and it is never sent again.
func (e *Engine) idlePing() {
	c := e.calls.Get().(*call)
	c.done = pinged{}
	ping, err := e.newPing()
	if err == nil {
		err = panics.Isolate("Ping", func() error { return e.prepare(context.Background(), c, idlePing{ping}) })
	}
	if err != nil {
		e.caught(err)
	} else {
		_, err = e.submit(c, false) // an error: it is idle no more, or closed
	}
	if err != nil {
		e.release(c)
	}
}

type idlePing struct{ Command }

// pinged is told the outcome of an idle ping.
type pinged struct{}

func (pinged) Complete(Command, error) {}

func (e *Engine) newPing() (ping Command, err error) {
	if e.opt.Ping == nil {
		return nil, errNoPing
	}
	err = panics.Isolate("Ping", func() error { ping = e.opt.Ping(); return nil })
	return ping, err
}
