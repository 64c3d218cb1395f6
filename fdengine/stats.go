package fdengine

import (
	"log/slog"
	"time"

	"github.com/fdengine/fullduplex/carry"
	"github.com/fdengine/fullduplex/panics"
	"github.com/fdengine/fullduplex/pool"
)

// Stats is a snapshot of an engine. The counters only rise; after quiescence Accepted = Settled +
// Moved, Settled = Answered + NotSent + Maybe, and the gauges are 0. The idle ping is nobody's
// command and not counted among them.
type Stats struct {
	QueueCommands, QueueBytes       int           // accepted, not on the wire; those that wait to go again included
	InFlightCommands, InFlightBytes int           // on the wire, unanswered; those whose callers left included
	OldestAge                       time.Duration // since the oldest of them was written, or the last reply came
	InFlightNanos                   uint64        // how long they all were, together: by Replies it is the mean round trip
	Accepted, Settled               uint64
	Answered, NotSent, Maybe        uint64 // settled, by fate
	Moved                           uint64 // gone on to another engine, which counts them as accepted
	Rejected                        uint64 // submissions that left no trace: full, vetoed, too large, not encodable
	Writes, Reads                   uint64 // Sent/Writes is commands per write
	Sent, Replies                   uint64 // commands written, repeats included; replies read
	Replays                         uint64 // sends repeated after a connection died
	Refusals                        uint64 // sends repeated after a refusal
	Sessions, LeaseErrors           uint64
	Cuts, Retired                   uint64 // sessions that ended so
	Panics                          uint64 // caught in user code
	State                           string // idle, leasing, running or closed

	Addr         string        // of the server that the session is with; empty without one
	SessionAge   time.Duration // of that session
	Outage       time.Duration // how long the server has given no answer; 0: it does
	LastError    string        // why a connection was lost, or there was none, the last time
	LastErrorAge time.Duration // since then
}

// Stats returns a snapshot. The reader accounts for all replies of one read at once, after it has
// handed them out: what a caller was told just now may not be in it yet.
func (e *Engine) Stats() Stats {
	s, conn, last := e.stats()
	if conn != nil { // connections and errors may be anybody's code
		_ = panics.Catch("RemoteAddr", func() error { s.Addr = conn.RemoteAddr().String(); return nil })
	}
	if last != nil {
		_ = panics.Catch("Error", func() error { s.LastError = last.Error(); return nil })
	}
	return s
}

func (e *Engine) stats() (s Stats, conn *pool.Conn, last error) {
	e.mu.Lock()
	defer e.mu.Unlock()
	s, sess := e.mu.count, e.mu.sess
	s.QueueCommands, s.QueueBytes = e.mu.pending.calls, e.mu.pending.bytes
	if sess != nil {
		s.InFlightCommands, s.InFlightBytes = sess.inFlightLoad.calls, sess.inFlightLoad.bytes
		s.QueueCommands -= s.InFlightCommands
		s.QueueBytes -= s.InFlightBytes
		if sess.replyDueSince > 0 {
			s.OldestAge = time.Duration(e.now() - sess.replyDueSince)
		}
		conn, s.SessionAge = sess.conn, time.Duration(e.now()-sess.began)
	}
	if since := e.mu.outage.since; since > 0 {
		s.Outage = time.Duration(e.now() - since)
	}
	if last = e.mu.lastFailure.err; last != nil {
		s.LastErrorAge = time.Duration(e.now() - e.mu.lastFailure.at)
	}
	f := &e.mu.out.fates
	s.Answered, s.NotSent, s.Maybe = f[carry.Answered], f[carry.NotSent], f[carry.MaybeExecuted]
	s.Settled = s.Answered + s.NotSent + s.Maybe
	s.Rejected, s.Panics = e.rejected.Load(), e.panicked.Load()
	switch {
	case e.mu.closed:
		s.State = "closed"
	case sess != nil:
		s.State = "running"
	case s.QueueCommands > 0:
		s.State = "leasing"
	default:
		s.State = "idle"
	}
	return s, conn, last
}

// connFailure is why a connection was lost, or there was none, and when.
type connFailure struct {
	err error
	at  int64
}

// recordPanic counts what user code did, and logs it.
func (e *Engine) recordPanic(err error) {
	e.panicked.Add(1)
	e.opt.Logger.Log(slog.LevelWarn, "user code failed", "error", err)
}

// maxObserverBacklog bounds what waits for an Observer that blocks; more is dropped.
const maxObserverBacklog = 1 << 16

// notify lets f tell the Observer, if there is one.
func (o *outcomes) notify(f func()) {
	if o.e.opt.Observer != nil && len(o.notices) < maxObserverBacklog {
		o.notices = append(o.notices, notice{f: f})
	}
}

func (e *Engine) sample(c *call, fate carry.Fate, err error) Sample {
	return Sample{
		Command: c.name, Took: time.Duration(e.now() - c.start), Fate: fate, Sends: int(c.sends.Load()), Err: err,
	}
}
