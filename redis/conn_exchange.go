package redis

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"sync"
	"time"

	"github.com/fdengine/fullduplex/carry"
	"github.com/fdengine/fullduplex/fdengine"
	"github.com/fdengine/fullduplex/internal/proxycode"
	"github.com/fdengine/fullduplex/panics"
	"github.com/fdengine/fullduplex/proto/resp"
	"github.com/fdengine/fullduplex/redis/internal/dial"
	"github.com/fdengine/fullduplex/redis/internal/failure"
)

// run sends cmd and decodes its reply. hold is how long the server may block before it replies; a
// negative value means no limit.
func (c *Conn) run(ctx context.Context, cmd fdengine.Command, hold time.Duration) (err error) {
	c.refusal = fdengine.Verdict{}
	if c.closed {
		return failure.NotSent(fdengine.ErrClosed, nil)
	}
	l := c.node.leases
	if c.stale() || c.lent() && !l.Begin(1) {
		if c.stale() {
			c.dirty = true
			return failure.NotSent(nil, fmt.Errorf("%w: %w", ErrSessionLost, ErrMasterChanged))
		}
		return failure.NotSent(fdengine.ErrClosed, nil)
	}
	if c.lent() {
		defer func() { l.Finish(err) }()
	}
	if parted, ok := cmd.(*partedCmd); ok {
		return parted.runOn(ctx, c)
	}
	return c.roundTrip(ctx, cmd, hold)
}

// roundTrip is run for a command that is already counted as running.
func (c *Conn) roundTrip(ctx context.Context, cmd fdengine.Command, hold time.Duration) error {
	r := newConnRequest()
	defer r.release()
	if err := panics.Catch("AppendRequest", func() error { return r.encode(cmd) }); err != nil {
		return failure.NotSent(nil, err)
	}
	spec, req := r.Settings, r.Encoded
	// Apply the command's own timeout here. The caller has not applied it if the command's type is
	// defined outside this package.
	if spec.Timeout > 0 {
		bounded, cancel := failure.Until(ctx, time.Now().Add(spec.Timeout))
		defer cancel()
		ctx = bounded
	}
	if ctx.Err() != nil {
		return failure.Canceled(ctx, carry.NotSent)
	}
	if spec.Atomic && c.conn.NotAtomic != nil {
		return failure.NotSent(nil, c.conn.NotAtomic)
	}
	if c.lost == nil {
		c.lost = c.drainPushes()
	}
	if c.lost != nil {
		return failure.NotSent(nil, fmt.Errorf("%w: %w", ErrSessionLost, c.lost))
	}

	// This error is overwritten below, unless a decoder calls runtime.Goexit.
	c.lost = errNoReturn
	interrupt := c.interruptOn(ctx, c.replyWaitFor(ctx, hold))
	fate, err := c.exchange(r, hold)
	cut := interrupt.disarm()
	c.node.cache.Written(req)
	if err != nil {
		// A batch that was sent is MaybeExecuted even if its reply arrived but was too large to
		// read: that reply does not show which commands ran.
		if r.batch != nil && fate != carry.NotSent {
			e := c.abort(ctx, carry.MaybeExecuted, err, cut)
			e.Fate = carry.MaybeExecuted
			return e
		}
		return c.abort(ctx, fate, err, cut)
	}
	err = c.deliver(cmd, r.Reply, r.skippedBytes, cut)
	if hold != 0 && ctx.Err() != nil && isNull(r.Reply) {
		return failure.Canceled(ctx, carry.Answered) // the command was unblocked and got no element
	}
	return err
}

func isNull(frame []byte) bool {
	r := resp.NewReader(frame)
	return r.Null()
}

// stale reports whether the connection leads to a former master.
func (c *Conn) stale() bool { return c.lent() && c.node.leases.Stale(c.conn) }

// drainPushes consumes the data that arrived since the last reply. It returns an error for anything but
// push messages.
func (c *Conn) drainPushes() error {
	for len(c.stream.Unread) > 0 || !c.conn.Quiet() {
		if err := c.stream.ClearDeadlines(); err != nil {
			return err
		}
		if err := c.conn.SetReadDeadline(dial.Deadline(time.Now(), c.replyTimeout(0))); err != nil {
			return err
		}
		switch frame, kind, err := c.stream.Frame(); {
		case err != nil:
			return err
		case kind != resp.Push:
			return dial.ErrSurplus
		default:
			c.node.pushed(frame)
		}
		if err := c.conn.SetReadDeadline(time.Time{}); err != nil {
			return err
		}
	}
	return nil
}

// replyTimeout returns ReadTimeout plus hold, or a negative value for no limit.
func (c *Conn) replyTimeout(hold time.Duration) time.Duration {
	timeout := c.node.options.readTimeout()
	timeout += hold
	if hold < 0 || timeout < hold {
		return -1
	}
	return timeout
}

// exchange writes r and reads its reply; on error, fate is the request's fate.
func (c *Conn) exchange(r *connRequest, hold time.Duration) (fate carry.Fate, err error) {
	timeout := c.replyTimeout(hold)
	if r.Settings.Timeout > timeout && c.loan.IsLent() {
		timeout = -1 // the context carries the command's timeout
	}
	r.prepare(c.asking)
	o := fdengine.ExchangeOptions{ReadTimeout: timeout, WriteTimeout: c.node.options.writeTimeout(), OnFrame: r.onFrame}
	fate, err = c.stream.RoundTrip(&r.Request, o)
	if err != nil {
		err = c.stream.Explain(err, r.lastFrame)
	}
	return fate, err
}

// interruption interrupts a command on a dedicated connection when the command's context is done.
type interruption struct {
	stop    func() bool
	replied chan struct{} // closed after the exchange; nil if a cancel does not wait for the reply
	running sync.WaitGroup
	cut     error // the context's error, if the connection was closed
}

// interruptOn arranges for the next command to be interrupted when ctx is done, by closing the
// connection unless wait gets the reply. wait may be nil. It returns nil if ctx cannot be done. Call
// disarm after the exchange.
func (c *Conn) interruptOn(ctx context.Context, wait replyWait) *interruption {
	if ctx.Done() == nil {
		return nil
	}
	in := new(interruption)
	if wait != nil {
		in.replied = make(chan struct{})
	}
	in.running.Add(1)
	in.stop = context.AfterFunc(ctx, func() {
		defer in.running.Done()
		if wait == nil || !wait(c.node, c.conn, in.replied) {
			in.cut = ctx.Err()
			_ = c.conn.Abort()
		}
	})
	return in
}

// disarm cancels the interruption. If the interruption has already closed the connection, disarm
// returns the context's error.
func (in *interruption) disarm() error {
	if in == nil || in.stop() {
		return nil
	}
	if in.replied != nil {
		close(in.replied)
	}
	in.running.Wait() // a pending CLIENT UNBLOCK must not hit the next command
	return in.cut
}

// abort closes the connection of a command that got no complete reply, and returns the command's
// error. cut is ctx's error if a cancellation has already closed the connection.
func (c *Conn) abort(ctx context.Context, fate carry.Fate, err, cut error) *fdengine.CallError {
	c.lost = cmp.Or(cut, err)
	_ = c.conn.Abort() // the server must not continue the command
	e := &fdengine.CallError{Fate: fate, Cause: err}
	switch {
	case cut != nil:
		e = failure.Canceled(ctx, fate)
	case c.stale() && !errors.Is(err, fdengine.ErrTooLarge):
		e.Cause = fmt.Errorf("%w: %w", ErrMasterChanged, err)
	case c.node.leases.Alive.Err() != nil:
		e.Class = fdengine.ErrClosed
	case errors.Is(err, fdengine.ErrTooLarge):
		e.Fate, e.Class = carry.Answered, fdengine.ErrTooLarge
	}
	if fate == carry.NotSent {
		e.Cause = fmt.Errorf("%w: %w", ErrSessionLost, e.Cause)
	} else {
		e.Sends = 1
	}
	return e
}

// deliver decodes the reply of a round trip, and records whether the connection is still usable. cut is
// as for abort.
func (c *Conn) deliver(cmd fdengine.Command, reply []byte, skip int, cut error) error {
	err := c.decode(cmd, reply, skip)
	c.lost = cut
	if _, ok := errors.AsType[*panics.Error](err); ok {
		c.lost = err
	}
	return err
}

// decode passes reply, without its first skip bytes, to cmd. It also records the reply's verdict in
// c.
func (c *Conn) decode(cmd fdengine.Command, reply []byte, skip int) error {
	refusal := errorOf(reply)
	if own, ok := cmd.(dedicatedCmd); ok && refusal == nil { // needs no verdict and runs no user code
		c.target = nil
		return own.DecodeReply(fdengine.Reply{Frame: reply, Sends: 1})
	}
	err := panics.Catch("DecodeReply", func() error {
		host, _, _ := net.SplitHostPort(c.conn.Addr())
		v := verdictOf(refusal, host)
		c.node.lastRefusal.note(refusal, v)
		if j, ok := cmd.(fdengine.Verdicter); ok {
			v = j.Verdict(reply, false)
		}
		s, ok := cmd.(fdengine.Speccer)
		own := ok && v.Ran == fdengine.RanNo && s.Spec().Opaque // a script may have made up the error itself
		if v.Conn != fdengine.Keep && !own {
			c.dirty, c.refused = true, v.Err // stop reusing the connection, as after a READONLY reply
		}
		if v.Conn != fdengine.Keep {
			c.node.backend.refresh() // re-check the topology, even if a script may have produced the error
		}
		if c.redirectsToItself(v) {
			c.dirty, c.refused = true, errAddressMoved
		}
		c.target = c.node.redirected(v)
		err := cmd.DecodeReply(fdengine.Reply{Frame: reply[skip:], Sends: 1})
		if refusedUnrun(cmd, v) && c.node.refusedAsFormerPrimary(err) {
			c.refusal = v
		}
		return err
	})
	return withReplyFate(err, refusal)
}

// withReplyFate gives the error of a decoder the fate that the reply proves. refusal is the reply's
// first frame if that is an error, and otherwise nil.
func withReplyFate(err error, refusal *ServerError) error {
	if err == nil {
		return nil
	}

	fate := carry.Answered
	proxyLostReply := codeOf(err) == proxycode.Uncertain && fdengine.FateOf(err) == carry.MaybeExecuted
	if proxyLostReply || refusal.uncertain() {
		fate = carry.MaybeExecuted
	}

	claimsDoubt := errors.Is(err, fdengine.ErrMaybeExecuted)
	if fdengine.FateOf(err) == fate && claimsDoubt == (fate == carry.MaybeExecuted) {
		return err
	}
	return &fdengine.CallError{Fate: fate, Sends: 1, Cause: err}
}
