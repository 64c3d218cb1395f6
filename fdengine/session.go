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
	inFlight        [][]*call
	copying         bool    // it has not learned of that yet
	reading         []*call // the batch that the reader is at
	unanswered      int     // of reading, how many are not answered; unknown while deliveringSince
	deliveringSince int64   // since when the reader hands out replies, whose callers are about to submit; 0: it does not
	inFlightLoad    load    // of all that was written and not answered
	flightCountedAt int64   // until when the time that it was in flight is counted

	// The writer's wait for more calls; see wake.go.
	gatherFrom int64  // when it began
	overdueAt  uint64 // the reader's progress when its time ran out; 0 until then

	slowStart     int   // calls that the server gets at once while it is on trial; 0: it is not
	writeBegan    int64 // when the write at hand began; 0: there is none
	writeBy       int64 // when it must have got on, where the connection has no deadlines for that; 0: it has
	repliedAt     int64 // when the last reply came, or the session began
	replyDueSince int64 // since when the server owes one; 0: it does not, or the write at hand has not returned
	began         int64
	usedAt        int64       // when a command of a user was written last, or the session began
	pingedAt      int64       // when it was last asked whether it is alive
	goodReplies   int         // real answers so far
	interrupted   atomic.Bool // it is given back, and the reader interrupted for that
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
	errNoConn      = errors.New("fdengine: the leaser returned neither a connection nor an error")
	errNoProtocol  = errors.New("fdengine: Options.Protocol returned nil")
	errRetired     = errors.New("fdengine: connection retired")
	errHandoff     = errors.New("fdengine: connection reclaimed by the pool")
	errNoInterrupt = errors.New("fdengine: the reader could not be stopped without closing the connection")
)

// lease gets a connection, and who frames and judges what it says. Leaser and Protocol are user
// code, like all that runs apart here: what panics there, or ends its goroutine, is a failed
// attempt.
func (e *Engine) lease() (conn *pool.Conn, proto Protocol, err error) {
	ctx, cancel := e.stop, func() {}
	limit := e.leaseTimeout()
	if limit > 0 {
		ctx, cancel = context.WithTimeout(e.stop, limit)
	}
	defer cancel()
	err = panics.Isolate("Lease", func() (err error) { conn, err = e.opt.Leaser.Lease(ctx); return err })
	if err != nil && ctx.Err() == context.DeadlineExceeded {
		err = fmt.Errorf("fdengine: nothing was heard from the server for %v: %w", limit.Round(time.Millisecond), err)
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
	s.stopReader()
	<-r.done
	why, lost := e.recoverTail(s, w, r)
	e.releaseConn(s, why)
	if why == reasonRecycle && s.usedAt == s.began || s.goodReplies == 0 && (lost || r.refusedHere) {
		return s.cause
	}
	return nil
}

// beginLocked makes s the session.
func (e *Engine) beginLocked(s *session) {
	s.began = e.now()
	s.repliedAt, s.usedAt = s.began, s.began
	e.mu.sess = s
	e.mu.count.Sessions++
	if e.mu.needsSlowStart {
		s.slowStart = 1
	}
	for _, span := range []time.Duration{e.opt.IdleRelease, e.opt.PingEvery} {
		if span > 0 {
			e.sweepByLocked(s.began + int64(span))
		}
	}
	e.failAtomicLocked()
	e.readyOnce.Do(func() { close(e.ready) })
	s.observeLocked(Event{Kind: EventSessionStart})
}

// notAtomicLocked is why the connection at hand takes no Atomic call; nil: it does, or there is none.
func (e *Engine) notAtomicLocked() error {
	if e.mu.sess == nil {
		return nil
	}
	return e.mu.sess.conn.NotAtomic
}

// failAtomicLocked ends what the connection at hand does not take: who brings calls that were not
// submitted to it calls this.
func (e *Engine) failAtomicLocked() {
	if why := e.notAtomicLocked(); why != nil {
		e.failUnsentLocked(nil, why, func(c *call) bool { return c.spec.Atomic })
	}
}

// observeLocked tells the Observer, if there is one, of an event of this session.
func (s *session) observeLocked(ev Event) {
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
	case s.ending != reasonNone || e.shouldExitLocked():
		return s.inFlightLoad.calls == 0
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
	case s.slowStart > 0, e.mu.queue[0].onLastSend():
		return s.inFlightLoad.calls == 0
	}
	return s.inFlightLoad.calls == 0 || s.inFlightLoad.calls < e.opt.Window && s.inFlightLoad.bytes+e.mu.queue[0].size() <= e.opt.WindowBytes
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
	s.e.change(func() { close = s.markDeadLocked(cause) })
	if close && s.conn.Abort() != nil { // it may still be open, and the reader in it
		_ = s.conn.SetDeadline(time.Unix(1, 0))
	}
}

// markDeadLocked marks the session as dead. True: the caller must close the connection
// after that.
func (s *session) markDeadLocked(cause error) bool {
	if s.e.mu.sess != s { // it is being given back
		return false
	}
	if s.cause == nil {
		s.cause = cause
	}
	s.dead = true
	return true
}

// stopReader stops the reader when the writer has ended. A connection that is still good is not closed
// for that: the reader is interrupted by a deadline.
func (s *session) stopReader() {
	s.e.change(func() { s.interrupted.Store(!s.dead && s.ending != reasonRetire) })
	if !s.interrupted.Load() {
		s.kill(errRetired)
	} else if panics.Isolate("SetReadDeadline", func() error { return s.conn.SetReadDeadline(time.Unix(1, 0)) }) != nil {
		s.kill(errNoInterrupt)
	}
}

// releaseConn ends the lease: a connection that is clean is Put, any other one Removed.
func (e *Engine) releaseConn(s *session, why reason) {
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
		e.recordPanic(err)
	}
	_ = s.conn.Abort()
	e.remove(s.conn, s.cause)
}

func (e *Engine) remove(c *pool.Conn, why error) {
	if err := panics.Isolate("Remove", func() error { e.opt.Leaser.Remove(c, why); return nil }); err != nil {
		e.recordPanic(err)
	}
}

// nextBatch gives the reader the oldest batch in flight, in exchange for the one that it has answered.
// nil: nothing is in flight.
func (s *session) nextBatch(done []*call) []*call {
	e := s.e
	e.mu.Lock()
	defer e.mu.Unlock()
	if done != nil && len(e.mu.spare) < maxSpare {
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

// maxSpare is how many answered batches are kept, for the queue to grow in.
const maxSpare = 16

// countFlightLocked comes before each change of how many calls are in flight.
func (s *session) countFlightLocked(now int64) {
	s.e.mu.count.InFlightNanos += uint64(now-s.flightCountedAt) * uint64(s.inFlightLoad.calls)
	s.flightCountedAt = now
}

// endDelivery accounts for what the reader has answered since.
func (s *session) endDelivery(r *reader) {
	e := s.e
	e.change(func() {
		now, began := e.now(), s.deliveringSince
		s.deliveringSince = 0
		if e.checkReentry.Load() {
			e.checkReentry.Store(false)
		}
		s.unanswered = len(r.calls) - r.next
		s.countFlightLocked(now)
		s.inFlightLoad.sub(r.answered)
		e.mu.pending.sub(r.answered)
		e.mu.count.Reads++
		e.mu.count.Replies += uint64(r.answered.calls)
		if r.answered.calls > 0 {
			s.repliedAt, s.replyDueSince = now, 0
			if s.inFlightLoad.calls > 0 && s.writeBegan == 0 {
				s.replyDueSince = now
			}
		} else if s.replyDueSince > 0 {
			s.replyDueSince += now - began // that was user code's time, not the server's
		}
		if r.goodReplies > 0 {
			s.goodReplies += r.goodReplies
			if e.mu.outage.failures > 0 || !e.mu.outage.trusted {
				e.endOutageLocked(s.repliedAt)
			}
		}
		e.mu.out.merge(&r.out)
		r.answered, r.goodReplies = load{}, 0
		e.acceptWaitingLocked()
	})
}

// eachInFlightLocked calls f for each call that was written and not answered. While the reader hands
// out replies that leaves out the batch it is at, unless the engine is closed: then it is all of
// that, and f must only touch what is still in state sent.
func (s *session) eachInFlightLocked(f func(*call)) {
	current := s.reading
	switch {
	case s.deliveringSince == 0:
		current = current[len(current)-s.unanswered:]
	case !s.e.mu.closed:
		current = nil
	}
	for _, calls := range append(s.inFlight, current) {
		for _, c := range calls {
			if c != nil {
				f(c)
			}
		}
	}
}
