package beanstalkd

import (
	"context"
	"errors"
	"math"
	"time"
)

// forever is a special value for how long the server may block before it replies (call.takes). It
// means no limit, as for a reserve without a timeout.
const forever = -1

// errHalfClosed is the meaning of TIMED_OUT after a reserve without a timeout. The server sends it
// when its input ends, as it does at HAProxy's "timeout client".
var errHalfClosed = errors.New("beanstalkd: the connection was half-closed during a reserve")

func isTimedOut(frame []byte) bool { return string(frame) == "TIMED_OUT\r\n" }

// Reserve waits for a job until ctx is done. It returns ErrDeadlineSoon if there is no job and the
// TTR of one that this Consumer holds expires within a second.
//
// If each connection breaks over 250 ms after the request, which looks like a balancer's idle
// limit, Reserve keeps redialing without a log line. ReserveWithTimeout bounds that.
func (c *Consumer) Reserve(ctx context.Context) (*Job, error) {
	if c.ping > 0 {
		return c.reserveInSteps(ctx, time.Time{})
	}
	return c.reserve(ctx, newCmd("reserve"), call{takes: forever})
}

// ReserveWithTimeout is like Reserve, but returns ErrTimedOut after d, rounded up to whole seconds.
// With 0 it does not wait for a job, but like any other command it waits for a connection.
//
// A positive timeout includes reconnects and the wait for other goroutines' commands. The server
// counts in seconds, so a reconnect can prolong the timeout by one second. If the timeout expires
// while the server is unreachable, the error matches both ErrTimedOut and
// [fdengine.ErrUnavailable]. Each time such an outage has lasted for MaxOutage, one call returns an
// error that matches only ErrUnavailable. If a proxy half-closes the connection, ErrTimedOut can
// come early, and the next call reconnects.
func (c *Consumer) ReserveWithTimeout(ctx context.Context, d time.Duration) (*Job, error) {
	n, err := seconds("the reserve timeout", d)
	n = min(n, math.MaxInt32) // the largest timeout that the server can parse
	k := call{takes: time.Duration(n) * time.Second}
	if n > 0 {
		k.until = time.Now().Add(k.takes)
		if c.ping > 0 {
			return c.reserveInSteps(ctx, k.until)
		}
	}
	cmd := newCmd("reserve-with-timeout", n)
	cmd.argErr = err
	return c.reserve(ctx, cmd, k)
}

// ReserveJob reserves a ready, delayed or buried job of any tube. It returns ErrNotFound if the job
// does not exist or is reserved.
func (c *Consumer) ReserveJob(ctx context.Context, id uint64) (*Job, error) {
	return c.reserve(ctx, newCmd("reserve-job", id), call{})
}

// reserveInSteps waits for a job by sending a series of reserves, each with a timeout of at most
// PingEvery. They keep the connection active in place of pings, which the server does not answer
// during a reserve. Timeouts are whole seconds, so a PingEvery below one second results in polling.
// The until argument is the overall deadline, or zero for none.
func (c *Consumer) reserveInSteps(ctx context.Context, until time.Time) (*Job, error) {
	step := min(c.ping/time.Second, math.MaxInt32)
	for {
		job, err := c.reserve(ctx, newCmd("reserve-with-timeout", uint64(step)), call{takes: step * time.Second, until: until})
		if !errors.Is(err, ErrTimedOut) || !until.IsZero() && !time.Now().Before(until) {
			return job, err
		}
		if step == 0 {
			pause := c.ping
			if !until.IsZero() {
				pause = min(pause, time.Until(until))
			}
			select {
			case <-time.After(pause):
			case <-ctx.Done():
			case <-c.ctx.Done():
			}
		}
	}
}

func (c *Consumer) reserve(ctx context.Context, cmd *Cmd, k call) (*Job, error) {
	cmd.Budget = math.MaxInt // always safe to retry: the server releases jobs of a dead connection
	held, err := c.do(ctx, cmd, k)
	if err != nil {
		return nil, err
	}
	return &Job{ID: cmd.number, Body: cmd.text, c: c, held: held}, nil
}

// timedOut returns the error cause for a reserve whose timeout expired without a working
// connection. Once the outage has lasted for MaxOutage, it returns an error that does not match
// ErrTimedOut, so that a loop that ignores timeouts still notices the outage. The caller must hold
// c.cmdLock.
func (c *Consumer) timedOut(since time.Time, cause error) error {
	if c.timingOut.IsZero() {
		c.timingOut = since
	}
	if c.outage > 0 && time.Since(c.timingOut) >= c.outage {
		c.timingOut = time.Time{}
		return cause
	}
	return errors.Join(ErrTimedOut, cause)
}
