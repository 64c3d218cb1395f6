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

// session is one connection of a Consumer. It carries one request at a time. Its ctx is canceled,
// with the cause, when the connection is closed. The server then releases the jobs that were
// reserved on it.
type session struct {
	conn        *pool.Conn
	ctx         context.Context
	cut         context.CancelCauseFunc
	readTimeout time.Duration // longest wait for more bytes of a partial reply; 0 = no limit
	asked       atomic.Bool   // a request is awaiting its reply
	replies     chan []byte   // capacity 1, so that the reader never blocks
	begun       bool          // part of a reply has been read; used only by the reader
	due         atomic.Int64  // the read deadline, in nanoseconds since the session was opened
	opened      time.Time
	askedAt     time.Time // time of the last request; used only by the goroutine that sends a request

	reservations
	traffic chan struct{} // tells the keepAlive goroutine that a request was written; nil without pings
}

// open returns a new session for conn and starts its reader. The reader runs continuously, so that
// a connection failure is noticed even while a worker is busy with a job; see Job.Lost.
func (c *Consumer) open(conn *pool.Conn) *session {
	s := &session{conn: conn, readTimeout: c.readTimeout, replies: make(chan []byte, 1), opened: time.Now()}
	s.askedAt = s.opened
	s.ctx, s.cut = context.WithCancelCause(c.ctx)
	c.running.Add(1)
	context.AfterFunc(s.ctx, func() {
		defer c.running.Done()
		c.pool.Remove(conn, context.Cause(s.ctx))
	})
	c.running.Go(func() {
		defer s.cut(net.ErrClosed) // in case conn.Read calls runtime.Goexit
		s.cut(panics.Catch("conn.Read", s.read))
	})
	if c.ping > 0 {
		s.traffic = make(chan struct{}, 1)
		c.running.Go(func() { c.keepAlive(s) })
	}
	return s
}

// keepAlive pings the server whenever nothing has been sent on s for PingEvery. It ignores errors,
// because a failed ping closes the connection like any other failed command.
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

// read sends each reply to s.replies until the connection fails or an unsolicited reply arrives.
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
		buf = buf[n:]
		if len(buf) > 0 {
			return errUnsolicited
		}
	}
}

// Read implements io.Reader for the session's reader goroutine. It sets deadlines directly on the
// underlying connection, because going through pool.Conn would start a goroutine. The connection is
// user code and may panic, but Read already runs under panic recovery.
func (s *session) Read(b []byte) (int, error) {
	if s.begun && s.readTimeout > 0 {
		_ = s.conn.Conn.SetReadDeadline(s.expect(time.Now().Add(s.readTimeout)))
	}
	n, err := s.conn.Read(b)
	if n == 0 && errors.Is(err, os.ErrDeadlineExceeded) {
		// The deadline may have passed only because this process was paused. If so, read once more.
		if grace := silence.Grace(s.conn, time.Since(s.opened)-time.Duration(s.due.Load())); grace > 0 {
			_ = s.conn.Conn.SetReadDeadline(time.Now().Add(grace))
			n, err = s.conn.Read(b)
		}
	}
	if n > 0 && !s.asked.Load() {
		return 0, errUnsolicited
	}
	s.begun = s.begun || n > 0
	return n, err
}

// expect stores a new read deadline in s.due and returns it. It does not set it on the connection.
func (s *session) expect(deadline time.Time) time.Time {
	s.due.Store(int64(deadline.Sub(s.opened)))
	return deadline
}

var errIdleClosed = errors.New("beanstalkd: the server closed the idle connection or sent an unsolicited reply")

// exchange writes one request and returns its reply. The last argument is how long the server may
// block, and the reply must begin within the read timeout after that. If no reply arrives, exchange
// returns the cause. It also closes the connection, because a job reserved by a late reply would
// reach no caller. The sent result reports whether the server may have received the whole request.
func (s *session) exchange(ctx context.Context, req []byte, takes time.Duration) (
	reply []byte, sent bool, why error,
) {
	now := time.Now()
	// Input on an idle connection means that the server has closed it or sent an unsolicited reply.
	// Check here, because the reader goroutine may not have noticed yet if this process was paused.
	if now.Sub(s.askedAt) >= silence.IdleGap && silence.Readable(s.conn) {
		s.cut(errIdleClosed)
		return nil, false, context.Cause(s.ctx)
	}
	s.askedAt = now
	var deadline time.Time
	if takes != forever && s.readTimeout > 0 {
		deadline = s.expect(now.Add(takes).Add(s.readTimeout)) // the sum of the durations can overflow
	}
	s.asked.Store(true)
	select {
	case s.traffic <- struct{}{}:
	default:
	}
	stop := context.AfterFunc(ctx, func() { s.cut(ctx.Err()) })
	n := len(req) // if Write panics, assume that everything was sent
	err := panics.Guard("conn.Write", func(e *panics.Error) { s.cut(e) }, func() (err error) {
		_ = s.conn.Conn.SetDeadline(deadline) // if deadlines are unsupported, ctx bounds the wait
		n, err = s.conn.Write(req)
		return err
	})
	if !stop() {
		s.cut(ctx.Err()) // ctx is done; close now, as the AfterFunc callback may not have run yet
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
	case reply = <-s.replies: // prefer a reply that raced with the cancellation
		return reply, true, nil
	default:
		s.cut(ctx.Err())
		return nil, n == len(req) || !s.conn.ExactWrite(), context.Cause(s.ctx)
	}
}
