package redis

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"time"

	"github.com/fdengine/fullduplex/carry"
	"github.com/fdengine/fullduplex/fdengine"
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
	var raw dial.Request
	if err := panics.Catch("AppendRequest", func() error { return encodeRequest(&raw, cmd) }); err != nil {
		return failure.NotSent(nil, err)
	}
	spec, req := raw.Settings, raw.Encoded
	// Apply the command's own timeout here. The caller has not applied it if the command's type is
	// defined outside this package.
	own := c.node.policy.Begin(spec)
	ctx, cancel := own.Bound(ctx)
	defer cancel()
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
	answered := c.interrupt(ctx, hold)
	skip, fate, err := c.exchange(&raw, hold)
	cut := answered()
	c.node.cache.Written(req)
	if err != nil {
		c.lost = cmp.Or(cut, err)
		_ = c.conn.Abort() // the server must not continue the command
		// A batch that was sent is MaybeExecuted even if its reply arrived but was too large to
		// read: that reply does not show which commands ran.
		if _, ok := cmd.(*connBatch); ok && fate != carry.NotSent {
			e := c.failed(ctx, carry.MaybeExecuted, err, cut)
			e.Fate = carry.MaybeExecuted
			return e
		}
		return c.failed(ctx, fate, err, cut)
	}
	err = c.decode(cmd, raw.Reply, skip)
	c.lost = cut
	if errors.As(err, new(*panics.Error)) {
		c.lost = err
	}
	if r := resp.NewReader(raw.Reply); hold != 0 && ctx.Err() != nil && r.Null() {
		return failure.Canceled(ctx, carry.Answered) // the command was unblocked and got no element
	}
	return err
}

// stale reports whether the connection leads to a former master.
func (c *Conn) stale() bool { return c.lent() && c.node.leases.Stale(c.conn) }

// drainPushes consumes the data that arrived since the last reply. It returns an error for anything but
// push messages.
func (c *Conn) drainPushes() error {
	for len(c.stream.Unread) > 0 || !c.conn.Quiet() {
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

// exchange writes r and reads its reply; on error, fate is the request's fate. The first
// r.Settings.Skip frames of the reply are not meant for the command's decoder, and skip is their
// length in bytes. They are left in the reply, because the verdict needs them.
func (c *Conn) exchange(r *dial.Request, hold time.Duration) (skip int, fate carry.Fate, err error) {
	skipped, timeout := r.Settings.Skip, c.replyTimeout(hold)
	if r.Settings.Timeout > timeout && c.loan.IsLent() {
		timeout = -1 // the context carries the command's timeout
	}
	r.Settings = fdengine.Spec{Frames: max(r.Settings.Frames, 1)}
	if c.asking {
		r.Encoded, r.PreambleLen = append([]byte(failure.AskingRequest), r.Encoded...), len(failure.AskingRequest)+r.PreambleLen
		r.Settings.Frames, r.Settings.Skip = r.Settings.Frames+1, 1
	}
	seen := struct { // one variable, because each that OnFrame changes is allocated
		i    int
		last []byte
	}{i: -r.Settings.Skip}
	fate, err = c.stream.RoundTrip(r, fdengine.ExchangeOptions{
		ReadTimeout: timeout, WriteTimeout: c.node.options.writeTimeout(),
		OnFrame: func(frame []byte) error {
			seen.last = frame
			seen.i++
			if 0 < seen.i && seen.i <= skipped {
				skip += len(frame)
			}
			return nil
		},
	})
	if err != nil {
		err = c.stream.Explain(err, seen.last)
	}
	return skip, fate, err
}

// encodeRequest fills r with the settings, encoding and preamble length of cmd.
func encodeRequest(r *dial.Request, cmd fdengine.Command) (err error) {
	if s, ok := cmd.(fdengine.Speccer); ok {
		r.Settings = s.Spec()
	}
	if r.Encoded, err = cmd.AppendRequest(nil); err != nil {
		return err
	}
	if p, ok := cmd.(fdengine.Preambler); ok {
		r.PreambleLen = max(p.Preamble(r.Encoded), 0)
	} else if r.Settings.Frames <= 1 {
		r.PreambleLen = len(r.Encoded)
	}
	return nil
}

// interrupt arranges for the next command to be interrupted when ctx is done, by unblocking it if
// possible, or else by closing the connection. Call the returned function after the exchange. It
// cancels the arrangement, and returns ctx's error if the connection was closed.
func (c *Conn) interrupt(ctx context.Context, hold time.Duration) (answered func() error) {
	var cut error
	reply, gone := make(chan struct{}), make(chan struct{})
	stop := context.AfterFunc(ctx, func() {
		defer close(gone)
		if hold == 0 || !c.lent() || !c.node.unblock(c.conn, reply) {
			cut = ctx.Err()
			_ = c.conn.Abort()
		}
	})
	return func() error {
		close(reply)
		if !stop() {
			<-gone // a pending CLIENT UNBLOCK must not hit the next command
		}
		return cut
	}
}

// failed returns the error for a command that got no complete reply. cut is ctx's error if a
// cancellation closed the connection.
func (c *Conn) failed(ctx context.Context, fate carry.Fate, err, cut error) *fdengine.CallError {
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

// decode passes reply, without its first skip bytes, to cmd. It also records the reply's verdict in
// c.
func (c *Conn) decode(cmd fdengine.Command, reply []byte, skip int) error {
	err := panics.Catch("DecodeReply", func() error {
		host, _, _ := net.SplitHostPort(c.conn.Addr())
		v := verdictOf(errorOf(reply), host)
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
		c.target = c.node.redirected(v)
		err := cmd.DecodeReply(fdengine.Reply{Frame: reply[skip:], Sends: 1})
		if refusedUnrun(cmd, v) && c.node.refusedAsFormerPrimary(err) {
			c.refusal = v
		}
		return err
	})
	if fdengine.FateOf(err) != carry.Answered {
		return &fdengine.CallError{Fate: carry.Answered, Sends: 1, Cause: err}
	}
	return err
}
