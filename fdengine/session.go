package fdengine

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync/atomic"
	"time"

	"github.com/fdengine/fullduplex/panics"
	"github.com/fdengine/fullduplex/pool"
)

// session is one connection's time with the engine. The writer and the reader, each a goroutine of
// its own, share what is here: it is guarded by the engine's lock, but for the constants.
type session struct {
	e      *Engine
	conn   *pool.Conn // constant
	reader *reader    // constant
	stall  stall

	dead   bool   // the connection is closed
	cause  error  // why it ends; the first one wins
	ending reason // nothing more is written; what is in flight is still read

	// Batches that were written and not answered, one for each write, oldest first, without the one
	// that the reader is at. Of the last one it learns when all but its last write is done.
	inFlight   [][]*call
	copying    bool    // it has not learned of that yet
	reading    []*call // the batch that the reader is at
	unanswered int     // of reading, how many are not answered; unknown while handsOut
	handsOut   int64   // since when the reader hands out replies, whose callers are about to submit; 0: it does not
	flying     load    // of all that was written and not answered
	flew       int64   // until when the time that it was in flight is counted

	// The writer's wait for more calls; see wake.go.
	gatherFrom int64  // when it began
	overdueAt  uint64 // the reader's progress when its time ran out; 0 until then

	trial      int   // calls that the server gets at once while it is on trial; 0: it is not
	writeBegan int64 // when the write at hand began; 0: there is none
	writeBy    int64 // when it must have got on, where the connection has no deadlines for that; 0: it has
	replied    int64 // when the last reply came, or the session began
	owed       int64 // since when the server owes one; 0: it does not, or the write at hand has not returned
	began      int64
	used       int64       // when a command of a user was written last, or the session began
	pinged     int64       // when it was last asked whether it is alive
	good       int         // real answers so far
	resting    atomic.Bool // it is given back, and the reader interrupted for that
}

// reason is why a session ends.
type reason uint8

const (
	reasonNone    reason = iota // at the end of a session: Shutdown, and all is answered: Put
	reasonIdle                  // nothing to do for IdleRelease: Put
	reasonRecycle               // MaxHold, or connection reclaimed by the pool: Put
	reasonRetire                // a refusal, or a decoder that panicked: Remove
	reasonCut                   // dead, or no longer aligned: Remove
)

func (r reason) String() string {
	return [...]string{"graceful", "idle", "recycle", "retire", "cut"}[r]
}

var (
	errNoConn     = errors.New("fdengine: the leaser returned neither a connection nor an error")
	errNoProtocol = errors.New("fdengine: Options.Protocol returned nil")
	errRetired    = errors.New("fdengine: connection retired")
	errHandoff    = errors.New("fdengine: connection reclaimed by the pool")
	errNoRest     = errors.New("fdengine: the reader could not be stopped without closing the connection")
)

// lease gets a connection, and who frames and judges what it says. Leaser and Protocol are user
// code, like all that runs apart here: what panics there, or ends its goroutine, is a failed
// attempt.
func (e *Engine) lease() (conn *pool.Conn, proto Protocol, err error) {
	ctx, cancel := e.stop, func() {}
	most := e.patience()
	if most > 0 {
		ctx, cancel = context.WithTimeout(e.stop, most)
	}
	defer cancel()
	err = panics.Isolate("Lease", func() (err error) { conn, err = e.opt.Leaser.Lease(ctx); return err })
	if err != nil && ctx.Err() == context.DeadlineExceeded {
		err = fmt.Errorf("fdengine: nothing was heard from the server for %v: %w", most.Round(time.Millisecond), err)
	}
	if err == nil && conn == nil {
		err = errNoConn
	}
	if err == nil {
		err = panics.Isolate("Protocol", func() error { proto = e.opt.Protocol(); return nil })
		if err == nil && proto == nil {
			err = errNoProtocol
		}
		if err != nil {
			e.remove(conn, err)
		}
	}
	if err != nil {
		e.change(func() {
			e.mu.count.LeaseErrors++
			e.mu.out.notify(func() { e.opt.Observer.Observe(Event{Kind: EventLeaseFailed, Err: err}) })
		})
	}
	return conn, proto, err
}

// serve works on conn until its session is over, gives it back, and puts what it owes at the head
// of the queue. An error: there was not one real answer.
func (e *Engine) serve(conn *pool.Conn, proto Protocol) error {
	s := &session{e: e, conn: conn}
	w, r := newWriter(s), newReader(s, proto)
	s.reader = r
	e.change(func() { e.beginLocked(s) })
	e.start(r.run)
	if err := panics.Isolate("writer", w.run); err != nil { // apart, since the connection's code may end it
		s.kill(err)
		if p, ok := err.(*panics.Error); ok && !w.inWrite && p.Value != panics.ErrGoexit {
			e.fault(p)
		}
	}
	s.rest()
	<-r.over
	why, lost := e.takeBack(s, w, r)
	e.giveBack(s, why)
	if why == reasonRecycle && s.used == s.began || s.good == 0 && (lost || r.refusedHere) {
		return s.cause
	}
	return nil
}

// beginLocked makes s the session.
func (e *Engine) beginLocked(s *session) {
	s.began = e.now()
	s.replied, s.used = s.began, s.began
	e.mu.sess = s
	e.mu.count.Sessions++
	if e.mu.suspicious {
		s.trial = 1
	}
	for _, span := range []time.Duration{e.opt.IdleRelease, e.opt.PingEvery} {
		if span > 0 {
			e.sweepByLocked(s.began + int64(span))
		}
	}
	e.endAtomicLocked()
	e.readyOnce.Do(func() { close(e.ready) })
	s.tellLocked(Event{Kind: EventSessionStart})
}

// notAtomicLocked is why the connection at hand takes no Atomic call; nil: it does, or there is none.
func (e *Engine) notAtomicLocked() error {
	if e.mu.sess == nil {
		return nil
	}
	return e.mu.sess.conn.NotAtomic
}

// endAtomicLocked ends what the connection at hand does not take: who brings calls that were not
// submitted to it calls this.
func (e *Engine) endAtomicLocked() {
	if why := e.notAtomicLocked(); why != nil {
		e.endUnsentLocked(nil, why, func(c *call) bool { return c.spec.Atomic })
	}
}

// tellLocked tells the Observer, if there is one, of an event of this session.
func (s *session) tellLocked(ev Event) {
	if o := s.e.opt.Observer; o != nil {
		of := ev // so that ev need not be allocated where there is none
		s.e.mu.out.notify(func() {
			of.Addr = s.conn.RemoteAddr().String() // user code too
			o.Observe(of)
		})
	}
}

// dueLocked says whether the writer, parked, has something to do.
func (s *session) dueLocked() bool {
	switch e := s.e; {
	case s.dead || e.mu.closed:
		return true
	case s.ending != reasonNone || e.overLocked():
		return s.flying.calls == 0
	default:
		return s.mayWriteLocked()
	}
}

// mayWriteLocked reports whether the next batch should be written now.
func (s *session) mayWriteLocked() bool {
	e := s.e
	switch {
	case len(e.mu.queue) == 0 || s.gatheringLocked():
		return false
	case s.trial > 0, e.mu.queue[0].onLastSend():
		return s.flying.calls == 0
	}
	return s.flying.calls == 0 || s.flying.calls < e.opt.Window && s.flying.bytes+e.mu.queue[0].size() <= e.opt.WindowBytes
}

// retireLocked stops writing on this connection; what is in flight is still read.
func (s *session) retireLocked(why reason, cause error) {
	if why > s.ending { // one that was to be put back may turn out to be unfit
		s.ending = why
		s.e.sweepByLocked(s.e.now()) // the drain is bounded
	}
	if s.cause == nil {
		s.cause = cause
	}
}

// kill closes the connection, which ends reader and writer. Whoever finds it unfit calls this.
func (s *session) kill(cause error) {
	close := false
	s.e.change(func() { close = s.diesLocked(cause) })
	if close && s.conn.Abort() != nil { // it may still be open, and the reader in it
		_ = s.conn.SetDeadline(time.Unix(1, 0))
	}
}

// diesLocked marks the session as dead. True: the caller must close the connection
// after that.
func (s *session) diesLocked(cause error) bool {
	if s.e.mu.sess != s { // it is being given back
		return false
	}
	if s.cause == nil {
		s.cause = cause
	}
	s.dead = true
	return true
}

// rest stops the reader when the writer has ended. A connection that is still good is not closed
// for that: the reader is interrupted by a deadline.
func (s *session) rest() {
	s.e.change(func() { s.resting.Store(!s.dead && s.ending != reasonRetire) })
	if !s.resting.Load() {
		s.kill(errRetired)
	} else if panics.Isolate("SetReadDeadline", func() error { return s.conn.SetReadDeadline(time.Unix(1, 0)) }) != nil {
		s.kill(errNoRest)
	}
}

// giveBack ends the lease: a connection that is clean is Put, any other one Removed.
func (e *Engine) giveBack(s *session, why reason) {
	if why != reasonRetire && why != reasonCut {
		err := panics.Isolate("Put", func() error {
			if err := s.conn.SetDeadline(time.Time{}); err != nil {
				return err
			}
			e.opt.Leaser.Put(s.conn)
			return nil
		})
		if err == nil {
			return
		}
		e.caught(err)
	}
	_ = s.conn.Abort()
	e.remove(s.conn, s.cause)
}

func (e *Engine) remove(c *pool.Conn, why error) {
	if err := panics.Isolate("Remove", func() error { e.opt.Leaser.Remove(c, why); return nil }); err != nil {
		e.caught(err)
	}
}

// oldest gives the reader the oldest batch in flight, in exchange for the one that it has answered.
// nil: nothing is in flight.
func (s *session) oldest(done []*call) []*call {
	e := s.e
	e.mu.Lock()
	defer e.mu.Unlock()
	if done != nil && len(e.mu.spare) < spares {
		clear(done)
		e.mu.spare = append(e.mu.spare, done[:0])
	}
	s.reading = nil
	if n := len(s.inFlight); n > 1 || n == 1 && !s.copying {
		s.reading = s.inFlight[0]
		s.inFlight = slices.Delete(s.inFlight, 0, 1)
	}
	return s.reading
}

// spares is how many answered batches are kept, for the queue to grow in.
const spares = 16

// countFlightLocked comes before each change of how many calls are in flight.
func (s *session) countFlightLocked(now int64) {
	s.e.mu.count.InFlightNanos += uint64(now-s.flew) * uint64(s.flying.calls)
	s.flew = now
}

// handedOut accounts for what the reader has answered since.
func (s *session) handedOut(r *reader) {
	e := s.e
	e.change(func() {
		now, began := e.now(), s.handsOut
		s.handsOut = 0
		if e.suspect.Load() {
			e.suspect.Store(false)
		}
		s.unanswered = len(r.calls) - r.next
		s.countFlightLocked(now)
		s.flying.sub(r.flown)
		e.mu.held.sub(r.flown)
		e.mu.count.Reads++
		e.mu.count.Replies += uint64(r.flown.calls)
		if r.flown.calls > 0 {
			s.replied, s.owed = now, 0
			if s.flying.calls > 0 && s.writeBegan == 0 {
				s.owed = now
			}
		} else if s.owed > 0 {
			s.owed += now - began // that was user code's time, not the server's
		}
		if r.good > 0 {
			s.good += r.good
			if e.mu.outage.failures > 0 || !e.mu.outage.known {
				e.endOutageLocked(s.replied)
			}
		}
		e.mu.out.merge(&r.out)
		r.flown, r.good = load{}, 0
		e.letInLocked()
	})
}

// eachInFlightLocked calls f for each call that was written and not answered. While the reader hands
// out replies that leaves out the batch it is at, unless the engine is closed: then it is all of
// that, and f must only touch what is still in state sent.
func (s *session) eachInFlightLocked(f func(*call)) {
	at := s.reading
	switch {
	case s.handsOut == 0:
		at = at[len(at)-s.unanswered:]
	case !s.e.mu.closed:
		at = nil
	}
	for _, calls := range append(s.inFlight, at) {
		for _, c := range calls {
			if c != nil {
				f(c)
			}
		}
	}
}
