package beanstalkd

import (
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"sync/atomic"
	"time"

	"github.com/fdengine/fullduplex/internal/silence"
	"github.com/fdengine/fullduplex/panics"
	"github.com/fdengine/fullduplex/pool"
	"github.com/fdengine/fullduplex/proto/beanstalk"
)

// session is one connection of a Consumer. It carries one request at a time. Its ctx ends, with the
// cause, when the connection is cut; the server then takes back the jobs that were reserved on it.
type session struct {
	conn    *pool.Conn
	ctx     context.Context
	cut     context.CancelCauseFunc
	silence time.Duration // how long a reply may pause once it has begun; 0 = for ever
	asked   atomic.Bool   // a request is out and has no reply yet
	replies chan []byte   // has room for the one reply, so the reader never waits
	begun   bool          // part of a reply was read; the reader's
	due     atomic.Int64  // the read deadline, in nanoseconds after opened
	opened  time.Time
	askedAt time.Time // of the last request; it belongs to the caller of exchange

	reservations
	traffic chan struct{} // signals a write to keepAlive; nil without pings
}

// open makes conn the session of c and starts its reader. The reader reads all the time, so that the
// death of the connection is noticed while a job is worked on; see Job.Lost.
func (c *Consumer) open(conn *pool.Conn) *session {
	s := &session{conn: conn, silence: c.silence, replies: make(chan []byte, 1), opened: time.Now()}
	s.askedAt = s.opened
	s.ctx, s.cut = context.WithCancelCause(c.ctx)
	c.running.Add(1)
	context.AfterFunc(s.ctx, func() {
		defer c.running.Done()
		c.pool.Remove(conn, context.Cause(s.ctx))
	})
	c.running.Go(func() {
		defer s.cut(net.ErrClosed) // for a Read that ends its goroutine
		s.cut(panics.Catch("conn.Read", s.read))
	})
	if c.ping > 0 {
		s.traffic = make(chan struct{}, 1)
		c.running.Go(func() { c.keepAlive(s) })
	}
	return s
}

// keepAlive pings the server whenever nothing has been sent on s for PingEvery. A ping that fails
// has cut the connection, like any other command.
func (c *Consumer) keepAlive(s *session) {
	idle := time.NewTimer(c.ping)
	defer idle.Stop()
	for ; ; idle.Reset(c.ping) {
		select {
		case <-s.ctx.Done():
			return
		case <-s.traffic:
		case <-idle.C:
			_, _ = c.do(s.ctx, ListTubeUsed(), call{held: &reservation{session: s}})
		}
	}
}

var errLate = fmt.Errorf("beanstalkd: no reply within Engine.ReadTimeout: %w", context.DeadlineExceeded)

// read passes replies on until the connection ends or is out of step.
func (s *session) read() error {
	scan := beanstalk.NewScanner(beanstalk.Limits{})
	var buf []byte
	for {
		var n int
		var err error
		if buf, n, err = receive(s, scan, buf); err != nil {
			if errors.Is(err, os.ErrDeadlineExceeded) {
				err = errLate
			}
			if r, ok := beanstalk.Begins(buf); ok && r.Word == beanstalk.Reserved {
				err = &TornError{ID: r.Number, Times: 1, Cause: err}
			}
			return err
		}
		_ = s.conn.Conn.SetReadDeadline(time.Time{})
		s.begun = false
		s.asked.Store(false)
		s.replies <- buf[:n:n]
		if buf = buf[n:]; len(buf) > 0 {
			return errSurplus
		}
	}
}

// Read implements io.Reader for receive. Here and below the deadlines are set on the user's own
// connection, without the goroutine that pool.Conn takes for it: all of it is within a border of panics.
func (s *session) Read(b []byte) (int, error) {
	if s.begun && s.silence > 0 {
		_ = s.conn.Conn.SetReadDeadline(s.expect(time.Now().Add(s.silence)))
	}
	n, err := s.conn.Read(b)
	if n == 0 && errors.Is(err, os.ErrDeadlineExceeded) { // the process may have been paused
		if grace := silence.Grace(s.conn, time.Since(s.opened)-time.Duration(s.due.Load())); grace > 0 {
			_ = s.conn.Conn.SetReadDeadline(time.Now().Add(grace))
			n, err = s.conn.Read(b)
		}
	}
	if n > 0 && !s.asked.Load() {
		return 0, errSurplus
	}
	s.begun = s.begun || n > 0
	return n, err
}

// expect records a new read deadline and returns it.
func (s *session) expect(deadline time.Time) time.Time {
	s.due.Store(int64(deadline.Sub(s.opened)))
	return deadline
}

var errIdleClosed = errors.New("beanstalkd: the server closed the idle connection or sent an unsolicited reply")

// exchange writes one request and returns its reply, which must begin within silence of the time that
// the server takes by itself. Without a reply it cuts the connection, since what the server may still
// hand out there would reach nobody, and returns why. sent says whether the server may have the whole
// request.
func (s *session) exchange(ctx context.Context, req []byte, takes time.Duration) (
	reply []byte, sent bool, why error,
) {
	now := time.Now()
	// After a pause of the process, the reader may not have seen a close yet.
	if now.Sub(s.askedAt) >= silence.IdleGap && silence.Readable(s.conn) {
		s.cut(errIdleClosed)
		return nil, false, context.Cause(s.ctx)
	}
	s.askedAt = now
	var deadline time.Time
	if takes != forever && s.silence > 0 {
		deadline = s.expect(now.Add(takes + s.silence))
	}
	s.asked.Store(true)
	select {
	case s.traffic <- struct{}{}:
	default:
	}
	stop := context.AfterFunc(ctx, func() { s.cut(ctx.Err()) })
	n := len(req) // where a Write panics nobody knows
	err := panics.Guard("conn.Write", func(e *panics.Error) { s.cut(e) }, func() (err error) {
		_ = s.conn.Conn.SetDeadline(deadline) // where there is none, ctx bounds the wait
		n, err = s.conn.Write(req)
		return err
	})
	if !stop() {
		s.cut(ctx.Err()) // the callback may not have run yet
	}
	if err != nil {
		s.cut(err)
	}
	select {
	case reply = <-s.replies:
		return reply, true, nil
	case <-ctx.Done():
	case <-s.ctx.Done():
	}
	select {
	case reply = <-s.replies: // it came at the same moment
		return reply, true, nil
	default:
		s.cut(ctx.Err())
		return nil, n == len(req) || !s.conn.ExactWrite(), context.Cause(s.ctx)
	}
}
