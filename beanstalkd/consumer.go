package beanstalkd

import (
	"cmp"
	"context"
	"errors"
	"math"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/fdengine/fullduplex/carry"
	"github.com/fdengine/fullduplex/fdengine"
	"github.com/fdengine/fullduplex/pool"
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
	backoff pool.Backoff
	ctx     context.Context // ends when the Consumer is closed
	close   context.CancelCauseFunc
	running sync.WaitGroup // what the sessions have started
	done    chan struct{}

	// turn is full while a command is under way. Whoever filled it owns the two below.
	turn     chan struct{}
	session  *session // the last one; nil before the first
	failures int      // of dials and connections since the last reply

	mu struct {
		sync.Mutex
		watched []string
	}
}

// NewConsumer makes a Consumer that watches the given tubes and no other; without any, the tube
// "default". It dials when there is work. Options.Tube is what its peeks and kicks are about. Of
// Options.Engine it takes ReadTimeout, which bounds the wait for a reply beyond the time that a reserve
// itself waits, BackoffMin and BackoffMax, for the pauses before it connects again, MaxOutage, after
// which a call ends whose dials keep failing, and Logger. The rest of Engine, ManyTubes, MaxJobSize and MaxAge must
// be left empty.
func NewConsumer(o Options, tubes ...string) (*Consumer, error) {
	if err := errors.Join(o.Validate(), o.validateConsumer(tubes)); err != nil {
		return nil, err
	}
	c := &Consumer{
		tubes:   o.tubes(),
		silence: max(cmp.Or(o.Engine.ReadTimeout, 5*time.Second), 0),
		outage:  max(cmp.Or(o.Engine.MaxOutage, 30*time.Second), 0),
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

// forever is the time that a reserve without a timeout takes.
const forever = -1

// Reserve waits for a job until ctx ends. ErrDeadlineSoon: a job held by this Consumer will be taken
// back within a second, and there was none to reserve.
func (c *Consumer) Reserve(ctx context.Context) (*Job, error) {
	return c.reserve(ctx, newCmd("reserve"), forever)
}

// ReserveWithTimeout waits for a job for at most d, in whole seconds, rounded up; ErrTimedOut when there
// was none, and ErrDeadlineSoon as in Reserve. With 0 it does not wait.
func (c *Consumer) ReserveWithTimeout(ctx context.Context, d time.Duration) (*Job, error) {
	n, err := seconds("the reserve timeout", d)
	n = min(n, math.MaxInt32) // the most that a server can read
	cmd := newCmd("reserve-with-timeout", n)
	cmd.bad = err
	return c.reserve(ctx, cmd, time.Duration(n)*time.Second)
}

// ReserveJob reserves the job of that id, whatever its tube, and whether it is ready, delayed or buried.
// ErrNotFound when there is none, or somebody has reserved it.
func (c *Consumer) ReserveJob(ctx context.Context, id uint64) (*Job, error) {
	return c.reserve(ctx, newCmd("reserve-job", id), 0)
}

func (c *Consumer) reserve(ctx context.Context, cmd *Cmd, takes time.Duration) (*Job, error) {
	cmd.Budget = math.MaxInt // a job that was handed out on a dead connection is back
	s, err := c.do(ctx, cmd, nil, takes)
	if err != nil {
		return nil, err
	}
	return &Job{ID: cmd.number, Body: cmd.text, c: c, session: s}, nil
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
	_, err := c.do(ctx, cmd, nil, 0)
	return err
}

// do sends cmd when its turn comes and reads its reply, to which the server takes that long by itself. A
// command for a job goes out on the session on, which reserved it, and on no other. The others have no
// such session: when their connection dies they go out on the next one, as far as class and budget
// allow. The session returned is the one that answered.
func (c *Consumer) do(ctx context.Context, cmd *Cmd, on *session, takes time.Duration) (*session, error) {
	if cmd.Timeout > 0 {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, cmd.Timeout)
		defer cancel()
	}
	failed := &fdengine.CallError{Fate: carry.NotSent}
	fail := func(cause error) (*session, error) {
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
	select {
	case c.turn <- struct{}{}:
		defer func() { <-c.turn }()
	case <-ctx.Done():
	case <-c.ctx.Done():
	}
	torn := 0
	for tries := 0; ; tries++ {
		if err := c.ended(ctx); err != nil {
			return fail(err)
		}
		s := on
		if s == nil {
			if s, err = c.connect(ctx); err != nil {
				failed.Class = fdengine.ErrUnavailable
				return fail(err)
			}
		} else if s.ctx.Err() != nil {
			return fail(context.Cause(s.ctx))
		}
		frame, sent, err := s.exchange(ctx, req, takes)
		if sent {
			failed.Fate = carry.MaybeExecuted
			failed.Sends++
		}
		if frame != nil {
			c.failures = 0
			if s.ctx.Err() != nil && ctx.Err() != nil && strings.HasPrefix(cmd.name, "reserve") {
				return fail(ctx.Err()) // ctx cut the connection, which released the job
			}
			reply := fdengine.Reply{Frame: frame, Sends: failed.Sends, Maybe: failed.Sends > 1}
			return s, c.settle(s, cmd, reply)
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
		if on != nil || !mayRepeat || tries >= cmp.Or(cmd.Budget, 3) || torn == maxTorn {
			return fail(err)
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

// connect returns the session in use when it is alive, else a new one.
func (c *Consumer) connect(ctx context.Context) (*session, error) {
	if c.session != nil && c.session.ctx.Err() == nil {
		return c.session, nil
	}
	limited := ctx
	if c.outage > 0 {
		var cancel context.CancelFunc
		limited, cancel = context.WithTimeout(ctx, c.outage)
		defer cancel()
	}
	var last error // of a dial that failed
	for {
		if c.failures > 0 {
			pause := c.backoff.Pause(c.failures)
			if c.outage > 0 { // every call gets a dial
				pause = min(pause, c.outage/2)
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
		conn, err := c.pool.Lease(limited)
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
