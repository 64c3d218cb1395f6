package vconn

import (
	"cmp"
	"context"
	"errors"
	"io"
	"net"
	"strconv"
	"time"

	"github.com/fdengine/fullduplex/fdengine"
	"github.com/fdengine/fullduplex/pool"
	"github.com/fdengine/fullduplex/redis"
)

var (
	errLinkLost   = &fdengine.CallError{Fate: fdengine.MaybeExecuted, Sends: 1, Cause: errors.New("the dedicated connection was lost")}
	errRedirected = &fdengine.CallError{Fate: fdengine.NotSent, Class: fdengine.ErrUnavailable, Cause: errors.New("no master serves the slot")}

	// errScriptRedirected replaces a redirect that a script may have returned after it ran.
	errScriptRedirected = &fdengine.CallError{Fate: fdengine.MaybeExecuted, Sends: 1, Cause: errRedirected.Cause}
)

// onLink runs one request on the held link, or on a borrowed one. Any failure closes the virtual
// connection, since workers and subscribers recover from that and not from an unknown error reply.
func (w *worker) onLink(r *redis.Request) (err error) {
	if w.partialSubscription(r) {
		w.answer("-ERR keyspace notifications are not supported in front of a cluster: subscribe at each master\r\n")
		return nil
	}
	x, l := exchangeOf(r), w.held
	if w.cluster && r.Blocks && w.state() != subscribed {
		l = nil
	}
	w.expectConfirmations(r, x)
	if r.Writes {
		w.noteWrite(x.key)
	}
	if l != nil {
		err = w.onHeld(l, x)
	} else if l, err = w.onBorrowed(x); errors.Is(err, errLinkLost) {
		err = errReconnect
	}
	if err != nil {
		return err
	}
	if w.cluster && isRedirect(x.reply) {
		w.backend.client.RefreshTopology()
		x.reply = []byte("-CROSSSLOT the shard channels of one connection must be on one master\r\n")
	}
	if x.pubsub && !isError(x.reply) {
		w.muted = false // confirmations are pushes, which CLIENT REPLY does not suppress
	}
	w.pass(w.observe(r, x.reply, l))
	w.settle(l)
	return nil
}

// onHeld runs x on a link with state, which cannot move to another server.
func (w *worker) onHeld(l *link, x *exchange) error {
	w.waitFor(false, l.master)
	err := w.roundTrip(l, x)
	if errors.Is(err, errLinkLost) {
		return errReconnect
	}
	if err != nil || x.spec.Opaque {
		return err
	}
	if v := x.verdict(); v.Conn != fdengine.Keep {
		l.dirty.Store(true)
		w.backend.client.RefreshTopology()
		if v.Then == fdengine.RetryHere && (w.cluster || len(w.dialer.Options.Addrs) > 0) {
			x.reply, x.got = nil, 0
			return errReconnect // the server is no master any more
		}
	}
	return nil
}

// onBorrowed runs x on a new link, and follows redirects and failovers that refuse it unexecuted.
// The caller must settle the link.
func (w *worker) onBorrowed(x *exchange) (_ *link, failure error) {
	o := &w.dialer.Options.Engine
	var master *redis.Client // nil: that of the key
	lost := false
	defer func() {
		if lost && failure != nil {
			failure = errLinkLost // the first attempt may have run
		}
	}()
	var refusedAt time.Time
	for attempt := 0; ; attempt++ {
		x.reply, x.got = x.reply[:0], 0
		if master == nil {
			if master, failure = w.masterFor(x.key); failure != nil {
				return nil, failure
			}
		}
		l, err := w.borrow(master)
		if err != nil {
			return nil, err
		}
		sent := time.Now()
		if err = w.roundTrip(l, x); err != nil {
			w.release(l)
			if lost || x.blocks || x.spec.Class != fdengine.Replay || !errors.Is(err, errLinkLost) {
				return nil, err
			}
			lost = true
			continue
		}
		v := x.verdict()
		if v.Conn != fdengine.Keep {
			l.dirty.Store(true)
		}
		redirected := v.Then == fdengine.Reroute && w.cluster
		if redirected && w.scriptMayHaveRun(l, x) {
			w.release(l)
			x.reply, x.got = x.reply[:0], 0
			return nil, errScriptRedirected
		}
		if v.Conn == fdengine.Retire || redirected && len(v.Hint.Prefix) == 0 {
			w.backend.client.RefreshTopology()
		}
		deleted := !w.cluster && v.Conn == fdengine.Keep && hasCode(x.reply, "UNBLOCKED") // the stream; on a cluster it may have migrated
		if deleted || v.Ran != fdengine.RanNo || !redirected && (v.Then != fdengine.RetryHere || x.spec.Opaque) {
			return l, nil
		}
		if attempt == 0 || x.blocks && time.Since(sent) > time.Second {
			attempt, refusedAt = 0, time.Now()
		}
		expired := o.MaxOutage >= 0 && time.Since(refusedAt) >= cmp.Or(o.MaxOutage, defaultOutage)
		if expired && !redirected {
			return l, nil
		}
		if w.release(l); expired {
			x.reply, x.got = x.reply[:0], 0
			return nil, errRedirected
		}
		if w.waitFor(true, master); !redirected || attempt > 1 {
			select {
			case <-time.After(pool.Backoff{Min: o.BackoffMin, Max: o.BackoffMax}.Pause(min(attempt, 4))):
			case <-w.ctx.Done():
			}
		}
		master, x.asking = nil, false
		if target := w.redirectTarget(l, v); redirected && target != nil {
			master, x.asking = target, len(v.Hint.Prefix) > 0
			w.writes.note(w.backend, master)
		}
	}
}

// scriptMayHaveRun reports whether the redirect that answered x may be the return value of a NoRetry
// script. The server's own redirect also answers another command on the script's key.
func (w *worker) scriptMayHaveRun(l *link, x *exchange) bool {
	if r := parse(x.request); !runsScript(&r) || x.spec.Class == fdengine.Replay {
		return false
	}
	probe := single("EXISTS", string(x.key))
	probe.asking = x.asking
	return x.key == nil || w.roundTrip(l, probe) != nil || !isRedirect(probe.reply)
}

// redirectTarget returns the master that a redirect names; nil if there is none.
func (w *worker) redirectTarget(from *link, v fdengine.Verdict) *redis.Client {
	host, port, err := net.SplitHostPort(v.Hint.Addr)
	if err != nil {
		return nil
	}
	if host == "" {
		host, _, _ = net.SplitHostPort(from.conn.RemoteAddr().String())
	}
	return w.backend.client.MasterAt(net.JoinHostPort(host, port))
}

// roundTrip sends x on a link and collects its replies. After an error the link is not reusable.
func (w *worker) roundTrip(l *link, x *exchange) (err error) {
	var inputEnd <-chan struct{}
	if x.blocks {
		// A client that has only closed its sending side may still be waiting, but not after a delay.
		if step, leftAt, closed := w.departure(); closed || !leftAt.IsZero() && time.Since(step.since) > time.Second {
			return io.EOF
		}
		inputEnd = w.inputEnd
		w.mu.Lock()
		w.publishLocked()
		w.mu.identity.link, w.mu.identity.blocked = l, true
		w.mu.Unlock()
		signal(w.writable)
	}
	if w.ctx.Err() != nil {
		return notSent(context.Cause(w.ctx))
	}
	if pooled, ok := l.conn.(*pool.Conn); ok && x.spec.Atomic && pooled.NotAtomic != nil {
		return notSent(pooled.NotAtomic)
	}
	if x.asking {
		l.prepend("ASKING")
	}
	if _, err := l.conn.Write(x.request); err != nil {
		l.dirty.Store(true)
		_ = l.conn.SetReadDeadline(time.Now().Add(time.Second)) // the server may have given a reason
	}
	other := w.held
	if other == l {
		other = nil
	}
	for err == nil && x.got < x.spec.Frames {
		select {
		case frame := <-l.frames:
			err = w.receive(l, x, frame)
		case frame := <-other.incoming():
			err = w.relay(frame)
		case <-inputEnd:
			inputEnd, err = nil, w.interrupt(l)
		}
	}
	if err != nil {
		l.dirty.Store(true)
	}
	return err
}

// receive handles a frame that arrives while x is unanswered; nil means that the link is lost.
func (w *worker) receive(l *link, x *exchange, frame []byte) error {
	if frame == nil {
		return errLinkLost
	}
	switch kind := l.classify(frame, x.pubsub, w.session.protocol); {
	case w.suppresses(frame, kind):
	case kind == pushFrame && x.got > 0:
		w.pushes = append(w.pushes, frame...)
	case kind == pushFrame, kind == confirmationFrame && !x.pubsub:
		return w.push(frame, kind)
	case l.skip > 0:
		l.skip--
	default:
		if x.reply, x.got = append(x.reply, frame...), x.got+1; x.pubsub && kind == replyFrame {
			x.spec.Frames = x.got
		}
	}
	return nil
}

// interrupt ends a blocking command after the end of the input. It returns nil if a reply may still
// come, which must reach the client because it may hold a popped element.
func (w *worker) interrupt(l *link) error {
	_, leftAt, closed := w.departure()
	if closed {
		return io.EOF
	}
	l.dirty.Store(true)
	w.mu.Lock()
	w.mu.waiting.since = time.Now()
	w.mu.Unlock()
	// A server drops a reply that it has not written when it sees the end of its input. UNBLOCK
	// avoids that, but is slower, and a client that has left must stop popping at once.
	if leftAt.IsZero() && l.server.ID != 0 {
		x := single("CLIENT", "UNBLOCK", strconv.FormatInt(l.server.ID, 10))
		x.spec = fdengine.Spec{Frames: 1, Timeout: time.Second, FailFast: true}
		if l.master.Do(w.ctx, x) == nil && string(x.reply) == ":1\r\n" {
			return io.EOF
		}
	}
	if pooled, ok := l.conn.(*pool.Conn); ok {
		if half, ok := pooled.Conn.(interface{ CloseWrite() error }); ok && half.CloseWrite() == nil {
			return nil
		}
	}
	return errLinkLost
}
