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
	"github.com/fdengine/fullduplex/pool"
	"github.com/fdengine/fullduplex/proto/beanstalk"
)

// Consumer reserves jobs over a connection of its own and works on them through their Job. One command
// is under way at a time: a call made while another goroutine's Reserve waits, waits for it too. So give
// each worker its Consumer, or reserve with a short timeout.
//
// When the connection dies it is replaced by the next call, with the same tubes watched, and a Reserve
// under way goes on there. The jobs that were reserved on the old one are lost to this Consumer: the
// server gives them to whoever reserves next, and their Job says ErrReservationLost; see also Job.Lost.
// When jobs are handed out three times and do not arrive whole, the reserve ends with a *TornError.
//
// A ctx that ends while the server may still answer cuts the connection, since a job that is handed out
// there would reach nobody; that loses the reservations held. Use ReserveWithTimeout to stop waiting
// without that.
//
// The errors of its methods are those of a Client's.
type Consumer struct {
	pool    *pool.Pool
	tubes   *tubes
	silence time.Duration // that a reply may take, or pause for; 0 = for ever
	outage  time.Duration // that a call goes on dialing for; 0 = for ever
	ping    time.Duration // that a connection may be idle for; 0 = for ever
	backoff pool.Backoff
	ctx     context.Context // ends when the Consumer is closed
	close   context.CancelCauseFunc
	running sync.WaitGroup // what the sessions have started
	done    chan struct{}

	// turn is a lock that is held while a command is in flight. It guards the fields below, and the
	// reservations of the sessions.
	turn      chan struct{}
	session   *session  // the last one; nil before the first
	failures  int       // of dials and connections since the last reply
	timingOut time.Time // since when reserves have timed out for lack of a connection; zero if not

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
//   - MaxOutage, after which a call fails if its dials keep failing;
//   - PingEvery, which keeps the connection from being idle for longer, so that a load balancer does
//     not close it and release its jobs. Unlike a Client, a Consumer sends no pings by default;
//   - Logger.
func NewConsumer(o Options, tubes ...string) (*Consumer, error) {
	if err := errors.Join(o.Validate(), o.validateConsumer(tubes)); err != nil {
		return nil, err
	}
	c := &Consumer{
		tubes:   o.tubes(),
		silence: max(cmp.Or(o.Engine.ReadTimeout, defaults.ReadTimeout), 0),
		outage:  max(cmp.Or(o.Engine.MaxOutage, defaults.MaxOutage), 0),
		ping:    max(o.Engine.PingEvery, 0),
		backoff: pool.Backoff{Min: o.Engine.BackoffMin, Max: o.Engine.BackoffMax},
		turn:    make(chan struct{}, 1), done: make(chan struct{}),
	}
	if c.mu.watched = slices.Clone(tubes); len(tubes) == 0 {
		c.mu.watched = []string{"default"}
	}
	var err error
	if c.pool, err = pool.New(o.pool(c.Watched)); err != nil {
		return nil, err
	}
	c.ctx, c.close = context.WithCancelCause(context.Background())
	context.AfterFunc(c.ctx, c.end)
	return c, nil
}

// Watch adds a tube to those that jobs are reserved from and returns how many there are.
func (c *Consumer) Watch(ctx context.Context, tube string) (int, error) {
	cmd := ofTube("watch", tube)
	err := c.Do(ctx, cmd)
	return int(cmd.number), err
}

// Ignore takes a tube from them and returns how many there are. ErrNotIgnored when it is the last.
func (c *Consumer) Ignore(ctx context.Context, tube string) (int, error) {
	cmd := ofTube("ignore", tube)
	err := c.Do(ctx, cmd)
	return int(cmd.number), err
}

// Watched are the tubes that jobs are reserved from, sorted.
func (c *Consumer) Watched() []string {
	c.mu.Lock()
	defer c.mu.Unlock()
	return slices.Sorted(slices.Values(c.mu.watched))
}

// Do sends a command. One of class Replay may go out on several connections, up to its budget, which is
// 3 by default.
func (c *Consumer) Do(ctx context.Context, cmd *Cmd) error {
	_, err := c.do(ctx, cmd, call{})
	return err
}

// call is the part of a call that is not in its Cmd.
type call struct {
	held  *reservation  // of the job that the command is for; nil for other commands
	takes time.Duration // how long the server may wait before it replies, or forever
	until time.Time     // when the timeout of a reserve expires; zero if there is none
}

// do sends cmd when its turn comes, and reads the reply. A command for a job is sent only on the
// connection that reserved it. Others are resent on a new connection, as far as their class and
// budget allow. If the command reserved a job, do returns the reservation.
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
	if k.held != nil && k.held.superseded.Load() { // need not wait for another goroutine's Reserve
		return fail(errSuperseded)
	}
	var expired <-chan time.Time
	if !k.until.IsZero() {
		expired = time.After(time.Until(k.until))
	}
	select {
	case c.turn <- struct{}{}:
		defer func() { <-c.turn }()
	case <-expired:
		select {
		case c.turn <- struct{}{}: // the last poll of a reserve starts at its timeout
			defer func() { <-c.turn }()
		default:
			return fail(ErrTimedOut)
		}
	case <-ctx.Done():
	case <-c.ctx.Done():
	}
	torn := 0
	for tries := 0; ; tries++ {
		if err := c.ended(ctx); err != nil {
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
		if !k.until.IsZero() { // a resend waits only for the rest of the timeout
			left, _ := seconds("", max(time.Until(k.until), 0))
			takes, last = min(takes, time.Duration(left)*time.Second), left == 0
			req = beanstalk.AppendCommand(nil, cmd.name, uint64(takes/time.Second))
		}
		frame, sent, err := s.exchange(ctx, req, takes)
		if sent {
			failed.Fate = carry.MaybeExecuted
			failed.Sends++
		}
		if frame != nil {
			c.failures, c.timingOut = 0, time.Time{}
			if s.ctx.Err() != nil && ctx.Err() != nil && strings.HasPrefix(cmd.name, "reserve") {
				return fail(ctx.Err()) // ctx cut the connection, which released the job
			}
			reply := fdengine.Reply{Frame: frame, Sends: failed.Sends, Maybe: failed.Sends > 1}
			err := c.settle(s, cmd, reply)
			return s.track(cmd, k.held, err), err
		}
		if c.ended(ctx) != nil {
			return fail(err)
		}
		c.failures++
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
	}
}

// maxTorn is how many times a reserve may be handed a job that does not arrive whole. A connection may
// die in the middle of a body for other reasons, so it is more than one. It need not be the same job:
// other consumers take such jobs too, and put them back in another order.
const maxTorn = 3

// settle gives cmd its reply. It remembers what is watched, for the next connection.
func (c *Consumer) settle(s *session, cmd *Cmd, r fdengine.Reply) error {
	verdict := cmd.Verdict(r.Frame, r.Maybe)
	err := cmd.DecodeReply(r)
	if verdict.Conn != fdengine.Keep {
		s.cut(err)
	}
	if err == nil && (cmd.name == "watch" || cmd.name == "ignore") {
		c.mu.Lock()
		defer c.mu.Unlock()
		c.mu.watched = slices.DeleteFunc(c.mu.watched, func(t string) bool { return t == cmd.tube })
		if cmd.name == "watch" {
			c.mu.watched = append(c.mu.watched, cmd.tube)
		}
	}
	return err
}

// ended says why nothing may be sent any more; nil when it may.
func (c *Consumer) ended(ctx context.Context) error {
	if err := ctx.Err(); err != nil {
		return err
	}
	return context.Cause(c.ctx)
}

// lateDial is how long a dial may continue after the timeout of its reserve.
const lateDial = time.Second

// connect returns the current session if it is alive, and otherwise a new one. It stops dialing at
// until, unless that is zero. The first dial of a call always gets its whole DialTimeout, so that
// short timeouts can work on a slow link; redial reports that the call has lost a connection.
func (c *Consumer) connect(ctx context.Context, until time.Time, redial bool) (*session, error) {
	if c.session != nil && c.session.ctx.Err() == nil {
		return c.session, nil
	}
	began, limited := time.Now(), ctx
	if c.outage > 0 {
		var cancel context.CancelFunc
		limited, cancel = context.WithTimeout(ctx, c.outage)
		defer cancel()
	}
	var last error // of a dial that failed
	for ; ; redial = true {
		if c.failures > 0 {
			pause := c.backoff.Pause(c.failures)
			if c.outage > 0 { // every call gets a dial
				pause = min(pause, c.outage/2)
			}
			if !until.IsZero() {
				pause = min(pause, time.Until(until))
			}
			select {
			case <-time.After(pause):
			case <-limited.Done():
			case <-c.ctx.Done():
			}
		}
		if err := c.ended(ctx); err != nil {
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
		if c.ended(ctx) != nil {
			continue // that is why the dial failed
		}
		c.failures++
		if err != context.DeadlineExceeded { // a deadline of ours must not hide why dials fail
			last = err
		}
		if pool.IsPermanent(err) || limited.Err() != nil && ctx.Err() == nil {
			return nil, cmp.Or(last, pool.ErrDialTimeout)
		}
		if !until.IsZero() && !time.Now().Before(until) {
			return nil, c.timedOut(began, cmp.Or(last, pool.ErrDialTimeout))
		}
	}
}

// Usage returns a snapshot of the pool; a Consumer has no engine.
func (c *Consumer) Usage() Usage { return Usage{Pool: c.pool.Stats()} }

// Close ends the Consumer without waiting. Its connection is closed, so that the server takes back
// the jobs that are reserved on it.
func (c *Consumer) Close() error {
	c.close(fdengine.ErrClosed)
	return nil
}

// closeWait is how long Done waits for a connection or DialFunc that does not return.
const closeWait = 5 * time.Second

// end runs when the Consumer is closed.
func (c *Consumer) end() {
	gone := make(chan struct{})
	go func() {
		_ = c.pool.Close()   // reports nothing that a caller could act on
		c.turn <- struct{}{} // for good: no session is opened any more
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

// Done is closed when the Consumer has ended and its goroutines and connection are gone, or 5 s after
// Close when code of the user's DialFunc or its connection does not return.
func (c *Consumer) Done() <-chan struct{} { return c.done }
