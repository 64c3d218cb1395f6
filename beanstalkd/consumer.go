package beanstalkd

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/fdengine/fullduplex/carry"
	"github.com/fdengine/fullduplex/fdengine"
	"github.com/fdengine/fullduplex/internal/defaults"
	"github.com/fdengine/fullduplex/internal/dialctx"
	"github.com/fdengine/fullduplex/pool"
	"github.com/fdengine/fullduplex/proto/beanstalk"
)

// Consumer reserves jobs over a dedicated connection, which the methods of each [Job] also use.
// Only one command is in flight at a time, so a waiting Reserve blocks the calls of other
// goroutines. Give each worker its own Consumer, or reserve with a short timeout.
//
// If the connection fails, the next call reconnects and watches the same tubes, and a pending
// Reserve continues on the new connection. The server releases the jobs that were reserved on the
// old one, and their methods return ErrReservationLost; see also Job.Lost. A reserve fails with a
// *TornError after receiving an incomplete job body three times.
//
// If ctx is done while a reply is outstanding, the connection is closed, because a job reserved by
// that reply would reach no caller. This loses all the Consumer's reservations. Use
// ReserveWithTimeout to stop waiting without losing them.
//
// The methods return the same kinds of errors as those of a Client.
type Consumer struct {
	pool        *pool.Pool
	tubes       *tubes
	readTimeout time.Duration // longest wait for a reply, or for more of its bytes; 0 = no limit
	outage      time.Duration // how long a call keeps redialing; 0 = no limit
	ping        time.Duration // idle time after which a ping is sent; 0 = no pings
	backoff     pool.Backoff
	log         *pool.Logger
	ctx         context.Context // canceled when the Consumer is closed
	close       context.CancelCauseFunc
	running     sync.WaitGroup // counts the goroutines of all connections, past and present
	done        chan struct{}

	// cmdLock is a lock that is held while a command is in flight. It guards the fields of this
	// group, and each connection's record of its reserved jobs.
	cmdLock    chan struct{}
	session    *session  // the latest connection; nil before the first dial
	failures   int       // number of failed dials and lost connections since the last reply
	timingOut  time.Time // when reserves began to time out for lack of a connection, or zero
	unanswered unanswered

	mu struct {
		sync.Mutex
		watched []string
	}
}

// NewConsumer returns a Consumer that watches only the given tubes, or "default" if there are none.
// It dials on first use. Options.Tube is the tube of its peeks and kicks. ManyTubes, MaxJobSize and
// MaxAge must be zero, as must all of Options.Engine except:
//
//   - ReadTimeout, which bounds the wait for a reply, beyond the time that a reserve itself waits;
//   - BackoffMin and BackoffMax, which bound the pauses between dials;
//   - MaxOutage, after which a call fails if its dials or new connections keep failing;
//   - PingEvery, which keeps the connection from being idle for longer, so that a load balancer does
//     not close it and release its jobs. Unlike a Client, a Consumer sends no pings by default;
//   - Logger.
func NewConsumer(o Options, tubes ...string) (*Consumer, error) {
	if err := errors.Join(o.Validate(), o.validateConsumer(tubes)); err != nil {
		return nil, err
	}
	c := &Consumer{
		tubes:       o.tubes(),
		readTimeout: max(cmp.Or(o.Engine.ReadTimeout, defaults.ReadTimeout), 0),
		outage:      max(cmp.Or(o.Engine.MaxOutage, defaults.MaxOutage), 0),
		ping:        max(o.Engine.PingEvery, 0),
		backoff:     pool.Backoff{Min: o.Engine.BackoffMin, Max: o.Engine.BackoffMax},
		log:         o.Engine.Logger,
		cmdLock:     make(chan struct{}, 1), done: make(chan struct{}),
	}
	for _, tube := range tubes {
		c.mu.watched = append(c.mu.watched, strings.Clone(tube))
	}
	if len(tubes) == 0 {
		c.mu.watched = []string{"default"}
	}
	var err error
	if c.pool, err = pool.New(o.pool(c.Watched)); err != nil {
		return nil, err
	}
	c.ctx, c.close = context.WithCancelCause(context.Background())
	context.AfterFunc(c.ctx, c.cleanUp)
	return c, nil
}

// Watch adds a tube to the watch list, from which jobs are reserved. It returns the number of
// watched tubes.
func (c *Consumer) Watch(ctx context.Context, tube string) (int, error) {
	cmd := ofTube("watch", tube)
	err := c.Do(ctx, cmd)
	return int(cmd.number), err
}

// Ignore removes a tube from the watch list and returns the number of watched tubes. It returns
// ErrNotIgnored for the last watched tube.
func (c *Consumer) Ignore(ctx context.Context, tube string) (int, error) {
	cmd := ofTube("ignore", tube)
	err := c.Do(ctx, cmd)
	return int(cmd.number), err
}

// Watched returns the names of the watched tubes, sorted.
func (c *Consumer) Watched() []string {
	c.mu.Lock()
	defer c.mu.Unlock()
	return slices.Sorted(slices.Values(c.mu.watched))
}

// Do sends cmd and waits for its reply. A command of class Replay is retried on a new connection up
// to cmd.Budget times, 3 by default.
func (c *Consumer) Do(ctx context.Context, cmd *Cmd) error {
	_, err := c.do(ctx, cmd, call{})
	return err
}

// call holds the parameters of a Consumer call that are not part of its Cmd.
type call struct {
	held  *reservation  // reservation of the job that the command acts on; nil for other commands
	takes time.Duration // how long the server may block before it replies; the constant forever = no limit
	until time.Time     // when the timeout of a reserve expires; zero if there is none
}

// do waits until no other command is in flight, sends cmd and reads the reply. A command for a
// reserved job is sent only on the connection that reserved it. Other commands are resent on a new
// connection after a failure, if cmd.Class and cmd.Budget allow. If the command reserved a job, do
// returns the reservation.
func (c *Consumer) do(ctx context.Context, cmd *Cmd, k call) (*reservation, error) {
	if cmd.Timeout > 0 {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, cmd.Timeout)
		defer cancel()
	}
	failed := &fdengine.CallError{Fate: carry.NotSent}
	fail := func(cause error) (*reservation, error) {
		failed.Cause = cause
		return nil, failed
	}
	if err := c.tubes.gate(ctx, cmd); err != nil {
		return fail(err)
	}
	req, err := cmd.AppendRequest(nil)
	if err != nil {
		return fail(err)
	}
	// The job was reserved again: fail without waiting for the lock.
	if k.held != nil && k.held.superseded.Load() {
		return fail(errSuperseded)
	}
	var expired <-chan time.Time
	if !k.until.IsZero() {
		expired = time.After(time.Until(k.until))
	}
	select {
	case c.cmdLock <- struct{}{}:
		defer func() { <-c.cmdLock }()
	case <-expired:
		select {
		case c.cmdLock <- struct{}{}:
			// The deadline has passed, but if the lock is free, check once more for a ready job.
			defer func() { <-c.cmdLock }()
		default:
			return fail(ErrTimedOut)
		}
	case <-ctx.Done():
	case <-c.ctx.Done():
	}
	torn := 0
	for tries := 0; ; tries++ {
		if err := c.ctxErr(ctx); err != nil {
			return fail(err)
		}
		var s *session
		if k.held != nil {
			if s, err = k.held.session, k.held.check(); err != nil {
				return fail(err)
			}
		} else if s, err = c.connect(ctx, k.until, tries > 0); err != nil {
			failed.Class = fdengine.ErrUnavailable
			return fail(err)
		}
		takes, last := k.takes, false
		if !k.until.IsZero() { // ask the server to wait only for the time that is left
			left, _ := seconds("", max(time.Until(k.until), 0))
			takes, last = min(takes, time.Duration(left)*time.Second), left == 0
			req = beanstalk.AppendCommand(nil, cmd.name, uint64(takes/time.Second))
		}
		frame, sent, err := s.exchange(ctx, req, takes)
		if sent {
			failed.Fate = carry.MaybeExecuted
			failed.Sends++
		}
		if takes == forever && isTimedOut(frame) {
			frame, err = nil, errHalfClosed
			s.cut(err)
		}
		if frame != nil {
			c.failures, c.timingOut = 0, time.Time{}
			c.unanswered = unanswered{}
			if s.ctx.Err() != nil && ctx.Err() != nil && strings.HasPrefix(cmd.name, "reserve") {
				return fail(ctx.Err()) // canceling ctx closed the connection, which released the job
			}
			reply := fdengine.Reply{Frame: frame, Sends: failed.Sends, Maybe: failed.Sends > 1}
			err := c.settle(s, cmd, reply)
			return s.track(cmd, k.held, err), err
		}
		if c.ctxErr(ctx) != nil {
			return fail(err)
		}
		c.failures++
		unavailable := c.noteUnanswered(s, err, tries == 0)
		if t, ok := errors.AsType[*TornError](err); ok {
			torn++
			err = &TornError{ID: t.ID, Times: torn, Cause: t.Cause}
		}
		mayRepeat := failed.Fate == carry.NotSent || cmd.Class == carry.Replay
		if k.held != nil || !mayRepeat || tries >= cmp.Or(cmd.Budget, 3) || torn == maxTorn {
			return fail(err)
		}
		if last {
			failed.Class = fdengine.ErrUnavailable
			return fail(c.timedOut(time.Now(), err))
		}
		if unavailable {
			failed.Class = fdengine.ErrUnavailable
			return fail(err)
		}
	}
}

// maxTorn is the number of incomplete job bodies after which a reserve fails. It is more than one,
// because a connection can also fail in mid-body for unrelated reasons. All jobs count together:
// other consumers also reserve and release damaged jobs, so each attempt may get a different one.
const maxTorn = 3

// settle decodes the reply r into cmd, and closes the connection if the reply shows that it is no
// longer usable. It also records changes to the watch list, for the next connection.
func (c *Consumer) settle(s *session, cmd *Cmd, r fdengine.Reply) error {
	verdict := cmd.Verdict(r.Frame, r.Maybe)
	err := cmd.DecodeReply(r)
	if verdict.Conn != fdengine.Keep {
		s.cut(err)
	}
	if err == nil && (cmd.name == "watch" || cmd.name == "ignore") {
		c.pool.Expire(time.Now()) // a spare connection from a slow dial has the old watch list
		c.mu.Lock()
		defer c.mu.Unlock()
		c.mu.watched = slices.DeleteFunc(c.mu.watched, func(t string) bool { return t == cmd.tube })
		if cmd.name == "watch" {
			c.mu.watched = append(c.mu.watched, cmd.tube)
		}
	}
	return err
}

// ctxErr returns an error if ctx is done or the Consumer is closed, and otherwise nil.
func (c *Consumer) ctxErr(ctx context.Context) error {
	if err := ctx.Err(); err != nil {
		return err
	}
	return context.Cause(c.ctx)
}

// lateDial is how long a dial may continue after the reserve that needs the connection has timed
// out.
const lateDial = time.Second

// connect returns the current connection if it is alive, and otherwise dials a new one. The until
// argument is the deadline for connecting, or zero for none. The first dial of a call may exceed it
// and use the whole DialTimeout, so that short reserve timeouts work on a slow link. redial is true
// if the call has already lost a connection. A dial that outlasts MaxOutage goes on, for later calls.
func (c *Consumer) connect(ctx context.Context, until time.Time, redial bool) (*session, error) {
	if c.session != nil && c.session.ctx.Err() == nil {
		return c.session, nil
	}
	began, limited := time.Now(), ctx
	if c.outage > 0 {
		limited = dialctx.Until(ctx, began.Add(c.outage))
	}
	var last error // the latest dial error
	for ; ; redial = true {
		if c.failures > 0 {
			pause := c.backoff.Pause(c.failures)
			if c.outage > 0 { // shorten the pause, so that at least one dial fits within MaxOutage
				pause = min(pause, c.outage/2, c.outage-time.Since(began))
			}
			if !until.IsZero() {
				pause = min(pause, time.Until(until))
			}
			select {
			case <-time.After(pause):
			case <-ctx.Done():
			case <-c.ctx.Done():
			}
		}
		if err := c.ctxErr(ctx); err != nil {
			return nil, errors.Join(err, last)
		}
		dialing, cancel := limited, func() {}
		if redial && !until.IsZero() {
			dialing, cancel = context.WithTimeout(limited, max(time.Until(until), 0)+lateDial)
		}
		conn, err := c.pool.Lease(dialing)
		cancel()
		if err == nil {
			c.session = c.open(conn)
			return c.session, nil
		}
		if c.ctxErr(ctx) != nil {
			continue // the next iteration returns the cancellation error
		}
		c.failures++
		if err != context.DeadlineExceeded { // keep an earlier dial error, which says more than a timeout
			last = err
		}
		if expired := c.outage > 0 && time.Since(began) >= c.outage; expired || pool.IsPermanent(err) {
			return nil, cmp.Or(last, pool.ErrDialTimeout)
		}
		if !until.IsZero() && !time.Now().Before(until) {
			return nil, c.timedOut(began, cmp.Or(last, pool.ErrDialTimeout))
		}
	}
}

// Usage returns the pool statistics. Usage.Engine is zero, because a Consumer has no engine.
func (c *Consumer) Usage() Usage { return Usage{Pool: c.pool.Stats()} }

// Close closes the Consumer and its connection without waiting. The server then releases the jobs
// that were reserved on that connection.
func (c *Consumer) Close() error {
	c.close(fdengine.ErrClosed)
	return nil
}

// closeWait is how long Done waits for a connection or DialFunc that does not return.
const closeWait = 5 * time.Second

// cleanUp runs after Close. It closes the pool, waits up to closeWait for all goroutines to exit, and
// closes c.done.
func (c *Consumer) cleanUp() {
	gone := make(chan struct{})
	go func() {
		_ = c.pool.Close()      // Close has already returned, so nobody can receive this error
		c.cmdLock <- struct{}{} // never unlocked, so that no new session can be opened
		c.running.Wait()
		<-c.pool.Done()
		close(gone)
	}()
	select {
	case <-gone:
	case <-time.After(closeWait):
	}
	close(c.done)
}

// Done returns a channel that is closed when the Consumer is closed and its goroutines and
// connection are gone. If the user's DialFunc or connection hangs, the channel is closed 5 s after
// Close.
func (c *Consumer) Done() <-chan struct{} { return c.done }
