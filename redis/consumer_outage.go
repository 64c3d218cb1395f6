package redis

import (
	"context"
	"errors"
	"log/slog"
	"sync/atomic"
	"time"

	"github.com/fdengine/fullduplex/carry"
	"github.com/fdengine/fullduplex/fdengine"
	"github.com/fdengine/fullduplex/internal/defaults"
	"github.com/fdengine/fullduplex/internal/proxycode"
	"github.com/fdengine/fullduplex/redis/internal/failure"
	"github.com/fdengine/fullduplex/redis/internal/stream"
)

const (
	logAfterFailures = 3               // fewer are normal when a connection is lost or a slot moves
	stalledAfter     = 2 * time.Second // longer than a read waits for new entries
)

// consumerOutage is the state with which a StreamConsumer reports a lasting fault. The consumer's
// lock busy guards the fields that are not atomic.
type consumerOutage struct {
	stream.Outage
	stalled *time.Timer // runs logStall during a long step; nil before the first step
	logged  atomic.Bool
	// expired is the latest ErrUnavailable of this outage, for the calls that were waiting for the lock.
	expired atomic.Pointer[fdengine.CallError]
}

// transient reports whether Reserve should retry after err: a connection was lost, here or behind
// fdproxy, or the server is temporarily unable to serve.
func transient(err error) bool {
	if e, ok := errors.AsType[*ServerError](err); ok {
		return proxycode.Is(e.Code) || verdictOf(e, "").Then == fdengine.RetryHere
	}
	final := errors.Is(err, fdengine.ErrUnavailable) || errors.Is(err, fdengine.ErrClosed)
	lost := errors.Is(err, fdengine.ErrMaybeExecuted) || errors.Is(err, ErrSessionLost)
	return lost && !final
}

// neverArrived reports whether one of the consumer's own commands did not reach the server.
func neverArrived(err error) bool {
	return fdengine.FateOf(err) == carry.NotSent || codeOf(err) == proxycode.Unavailable
}

func (c *StreamConsumer) maxOutage() time.Duration {
	if client := c.clientCore(); client != nil {
		return client.policy.MaxOutage
	}
	return defaults.MaxOutage
}

// stepFailed records the error of a step that began at the given time. It returns the error for
// Reserve to return, or nil if Reserve should go on while ctx allows.
func (c *StreamConsumer) stepFailed(ctx context.Context, err error, began time.Time) error {
	if ctx.Err() != nil {
		// The caller's deadline says nothing about the server, unless the command was being refused.
		e, ok := errors.AsType[*fdengine.CallError](err)
		wasRefused := ok && e.Fate == carry.NotSent && e.Sends > 0
		err = c.refusalSince(began)
		if !wasRefused || err == nil {
			return nil
		}
	} else if !transient(err) {
		return err
	}
	// The client may have spent the whole step on retries of a refusal. But a read that was cut or
	// unblocked has spent it waiting on a healthy server.
	if code := codeOf(err); code == "" || code == "UNBLOCKED" || code == proxycode.Uncertain {
		began = time.Now()
	}
	cause := err
	if e, ok := err.(*fdengine.CallError); ok && e.Cause != nil {
		cause = e.Cause // without its fate, since a failed Reserve has taken no job
	}
	expired := c.outage.Failed(cause, began, c.maxOutage())
	if expired || c.outage.Failures >= logAfterFailures {
		c.logOutage(cause)
	}
	if !expired || c.ctx.Err() != nil {
		return nil
	}
	unavailable := &fdengine.CallError{Fate: carry.NotSent, Class: fdengine.ErrUnavailable, Cause: cause}
	c.outage.expired.Store(unavailable)
	if ctx.Err() != nil {
		return failure.Interrupted(ctx, unavailable)
	}
	return unavailable
}

// endOutage is called after each delivery and each successful read.
func (c *StreamConsumer) endOutage() {
	o := &c.outage
	o.Outage = stream.Outage{}
	o.expired.Store(nil)
	wasLogged := o.logged.Swap(false)
	if wasLogged {
		c.log(slog.LevelInfo, "a stream consumer reserves jobs again")
	}
}

func (c *StreamConsumer) logOutage(cause error) {
	wasLogged := c.outage.logged.Swap(true)
	if !wasLogged {
		c.log(slog.LevelWarn, "a stream consumer cannot reserve jobs", "reason", cause)
	}
}

// watchStep starts the timer of logStall, which the caller must stop.
func (c *StreamConsumer) watchStep() *time.Timer {
	if c.outage.stalled == nil {
		c.outage.stalled = time.AfterFunc(stalledAfter, c.logStall)
	} else {
		c.outage.stalled.Reset(stalledAfter)
	}
	return c.outage.stalled
}

// logStall logs a refusal that the client retries by itself, so that the step does not return it
// before MaxOutage.
func (c *StreamConsumer) logStall() {
	// The only refusal may have come at the start of the step, and this timer may be late.
	if refusal := c.refusalSince(time.Now().Add(-2 * stalledAfter)); refusal != nil {
		c.logOutage(refusal)
	}
}

// refusalSince returns the latest temporary refusal by the stream's server since t, or nil.
func (c *StreamConsumer) refusalSince(t time.Time) error {
	client := c.clientCore()
	if client == nil {
		return nil
	}
	n := client.backend.primaryOf([]byte(c.group.key))
	if n == nil {
		return nil
	}
	if last := n.lastRefusal.Load(); last != nil && !last.at.Before(t) {
		return last.err
	}
	return nil
}

// lastRefusal holds a node's latest error reply that called for a retry.
type lastRefusal struct{ atomic.Pointer[timedRefusal] }

type timedRefusal struct {
	err *ServerError
	at  time.Time
}

// note records e if its verdict calls for a retry. l may be nil.
func (l *lastRefusal) note(e *ServerError, v fdengine.Verdict) {
	if l != nil && v.Then == fdengine.RetryHere && v.Ran == fdengine.RanNo {
		l.Store(&timedRefusal{e, time.Now()})
	}
}
