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
	"github.com/fdengine/fullduplex/redis/internal/failure"
)

// run sends cmd and decodes its reply, which the server may hold for that long; negative: for ever.
func (c *Conn) run(ctx context.Context, cmd fdengine.Command, hold time.Duration) (err error) {
	if c.closed {
		return failure.NotSent(fdengine.ErrClosed, nil)
	}
	l := c.client.leases
	if c.stale() || c.places != nil && !l.enter(func() { l.mu.running++ }) {
		if c.stale() {
			c.dirty = true
			return failure.NotSent(nil, fmt.Errorf("%w: %w", ErrSessionLost, ErrMasterChanged))
		}
		return failure.NotSent(fdengine.ErrClosed, nil)
	}
	if c.places != nil {
		defer func() { l.finish(err) }()
	}
	var raw rawRequest
	if err := panics.Catch("AppendRequest", func() error { return raw.encode(cmd) }); err != nil {
		return failure.NotSent(nil, err)
	}
	spec, req := raw.spec, raw.request
	ctx, cancel := failure.Within(ctx, spec.Timeout)
	defer cancel()
	if ctx.Err() != nil {
		return failure.Canceled(ctx, carry.NotSent)
	}
	if spec.Atomic && c.conn.NotAtomic != nil {
		return failure.NotSent(nil, c.conn.NotAtomic)
	}
	if c.lost == nil {
		c.lost = c.settle()
	}
	if c.lost != nil {
		return failure.NotSent(nil, fmt.Errorf("%w: %w", ErrSessionLost, c.lost))
	}

	c.lost = errNoReturn // for a decoder that ends the goroutine
	answered := c.interrupt(ctx, hold)
	skip, fate, err := c.exchange(&raw, hold)
	cut := answered()
	c.client.cache.Written(req)
	if err != nil {
		c.lost = cmp.Or(cut, err)
		_ = c.conn.Abort()                                          // the server must not go on with it
		if _, ok := cmd.(*connBatch); ok && fate != carry.NotSent { // an oversized reply proves nothing about each command
			e := c.failed(ctx, carry.MaybeExecuted, err, cut)
			e.Fate = carry.MaybeExecuted
			return e
		}
		return c.failed(ctx, fate, err, cut)
	}
	err = c.decode(cmd, raw.reply, skip)
	if c.lost = cut; errors.As(err, new(*panics.Error)) {
		c.lost = err
	}
	if r := resp.NewReader(raw.reply); hold != 0 && ctx.Err() != nil && r.Null() {
		return failure.Canceled(ctx, carry.Answered) // it had nothing
	}
	return err
}

// stale reports whether the connection leads to a former master.
func (c *Conn) stale() bool { return c.places != nil && c.client.leases.monitor.stale(c.conn) }

// settle reads what came since the last reply, which may only be pushes.
func (c *Conn) settle() error {
	for len(c.stream.buf) > 0 || !c.conn.Quiet() {
		if err := c.conn.SetReadDeadline(deadline(time.Now(), c.replyTimeout(0))); err != nil {
			return err
		}
		switch frame, kind, err := c.stream.frame(); {
		case err != nil:
			return err
		case kind != resp.Push:
			return errSurplus
		default:
			c.client.pushed(frame)
		}
		if err := c.conn.SetReadDeadline(time.Time{}); err != nil {
			return err
		}
	}
	return nil
}

// replyTimeout is ReadTimeout more than hold; negative: none.
func (c *Conn) replyTimeout(hold time.Duration) time.Duration {
	timeout := c.client.options.readTimeout()
	if timeout += hold; hold < 0 || timeout < hold {
		return -1
	}
	return timeout
}

// exchange writes r and reads its reply; fate is that of the error. skip is the length of the
// reply's first r.spec.Skip frames, which stay in it for the verdict.
func (c *Conn) exchange(r *rawRequest, hold time.Duration) (skip int, fate carry.Fate, err error) {
	skipped := r.spec.Skip
	r.spec = fdengine.Spec{Frames: max(r.spec.Frames, 1)}
	if c.asking {
		r.request, r.preamble = append([]byte(failure.AskingRequest), r.request...), len(failure.AskingRequest)+r.preamble
		r.spec.Frames, r.spec.Skip = r.spec.Frames+1, 1
	}
	i := -r.spec.Skip
	fate, err = c.stream.roundTrip(r, fdengine.ExchangeOptions{
		ReadTimeout: c.replyTimeout(hold), WriteTimeout: c.client.options.writeTimeout(),
		OnFrame: func(frame []byte) error {
			if i++; 0 < i && i <= skipped {
				skip += len(frame)
			}
			return nil
		},
	})
	return skip, fate, err
}

// encode fills r from cmd.
func (r *rawRequest) encode(cmd fdengine.Command) (err error) {
	if s, ok := cmd.(fdengine.Speccer); ok {
		r.spec = s.Spec()
	}
	if r.request, err = cmd.AppendRequest(nil); err != nil {
		return err
	}
	if p, ok := cmd.(fdengine.Preambler); ok {
		r.preamble = max(p.Preamble(r.request), 0)
	} else if r.spec.Frames <= 1 {
		r.preamble = len(r.request)
	}
	return nil
}

// interrupt makes the end of ctx end the command that is about to be sent: by an answer where the
// server can be asked for one, else by a cut. answered undoes that, and says why there was a cut.
func (c *Conn) interrupt(ctx context.Context, hold time.Duration) (answered func() error) {
	var cut error
	reply, gone := make(chan struct{}), make(chan struct{})
	stop := context.AfterFunc(ctx, func() {
		defer close(gone)
		if hold == 0 || c.places == nil || !c.client.unblock(c.conn, reply) {
			cut = ctx.Err()
			_ = c.conn.Abort()
		}
	})
	return func() error {
		close(reply)
		if !stop() {
			<-gone // an unblocking on its way must not meet the next command
		}
		return cut
	}
}

// failed makes the error of a command that got no whole reply.
func (c *Conn) failed(ctx context.Context, fate carry.Fate, err, cut error) *fdengine.CallError {
	e := &fdengine.CallError{Fate: fate, Cause: err}
	switch {
	case cut != nil:
		e = failure.Canceled(ctx, fate)
	case c.stale() && !errors.Is(err, fdengine.ErrTooLarge):
		e.Cause = fmt.Errorf("%w: %w", ErrMasterChanged, err)
	case c.client.leases.alive.Err() != nil:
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

// decode gives cmd its reply, without the first skip bytes.
func (c *Conn) decode(cmd fdengine.Command, reply []byte, skip int) error {
	err := panics.Catch("DecodeReply", func() error {
		host, _, _ := net.SplitHostPort(c.conn.Addr())
		v := judge(errorOf(reply), host)
		if j, ok := cmd.(fdengine.Verdicter); ok {
			v = j.Verdict(reply, false)
		}
		s, ok := cmd.(fdengine.Speccer)
		own := ok && v.Ran == fdengine.RanNo && s.Spec().Opaque // perhaps a script's own word
		if v.Conn != fdengine.Keep && !own {
			c.dirty, c.refused = true, v.Err // such as by a server that is no primary any more
		}
		if v.Conn != fdengine.Keep {
			c.client.RefreshTopology() // also resolves a script's ambiguous refusal
		}
		c.importing = c.client.redirected(v)
		err := cmd.DecodeReply(fdengine.Reply{Frame: reply[skip:], Sends: 1})
		c.retryable = refusedUnrun(cmd, v) && c.client.elsewhere(err)
		return err
	})
	if fdengine.FateOf(err) != carry.Answered {
		return &fdengine.CallError{Fate: carry.Answered, Sends: 1, Cause: err}
	}
	return err
}
