package fdengine_test

import (
	"context"
	"errors"
	"slices"
	"strings"
	"time"

	"github.com/fdengine/fullduplex/fdengine"
	"github.com/fdengine/fullduplex/internal/testrig/scripted"
	"github.com/fdengine/fullduplex/panics"
	"github.com/fdengine/fullduplex/pool"
)

// The other rules of the model would accept an engine that fails every command honestly. This file
// adds that no command fails, and no connection is given up, without a cause in the program.

// tenure is one lease of a connection. world.mu guards it.
type tenure struct {
	conn         *recordingConn
	leased       *pool.Conn
	began, ended time.Duration
	stale        bool // the connection had expired before the lease began

	// These are set when the lease ends.
	put     bool
	why     error         // the argument of Remove
	handoff bool          // the pool had asked for the connection
	broken  bool          // the engine had called MarkBroken
	expires time.Duration // 0 = never
}

// stoppedBy reports whether Close or Shutdown had been called by the time at.
func (w *world) stoppedBy(at time.Duration) bool { return w.stopping && w.stoppedAt <= at }

// checkTenure checks why l ended, and that it ended in time. trips and leftover describe its connection.
func (v *evidence) checkTenure(l *tenure, trips []roundTrip, leftover bool) {
	n := slices.Index(v.w.conns, l.conn)
	if l.conn.notAtomic {
		v.checkNothingAtomic(n, trips)
	}
	v.checkBound(n, l.conn, trips)
	if v.w.p.surplus {
		return
	}

	trips = slices.DeleteFunc(slices.Clone(trips), func(x roundTrip) bool { return x.write.began > l.ended })
	v.checkHold(n, l, trips)
	v.checkIdleRelease(n, l, trips)

	stopped := v.w.stoppedBy(l.ended)
	if !l.put {
		v.checkMarkedBroken(n, l, trips)
		if !stopped && !leftover && !v.mayRemove(l, trips) {
			v.fail("P7: wire %d was closed at %v without a cause: %v", n, l.ended, l.why)
		}
		return
	}

	if slices.ContainsFunc(trips, func(x roundTrip) bool { return x.write.began < l.ended && (!x.answered || x.answeredAt > l.ended) }) {
		v.fail("P7: wire %d was Put at %v with a reply outstanding", n, l.ended)
	}

	expired := l.expires > 0 && l.expires <= l.ended
	idleRelease := v.w.p.opt.IdleRelease
	idle := idleRelease > 0 && l.ended-l.lastUse(trips) >= idleRelease
	if !stopped && !l.handoff && !expired && !idle {
		v.fail("P7: wire %d was Put at %v without a cause", n, l.ended)
	}
}

// checkMarkedBroken checks that the pool was told to fence a connection on which the server may still
// run a command. Behind a last reply, it runs none.
func (v *evidence) checkMarkedBroken(n int, l *tenure, trips []roundTrip) {
	pending := slices.ContainsFunc(trips, func(x roundTrip) bool { return !x.answered && !v.w.byToken[x.token].isOversized() })
	if pending && !l.broken && !lastMark.Match(l.conn.replies) {
		v.fail("P7: wire %d had a command without a reply, and was not marked as broken", n)
	}
}

// isOversized reports whether the engine may have settled r with a part of its reply. r is nil for a ping.
func (r *record) isOversized() bool { return r != nil && r.oversized }

// lastUse returns when the engine last began to write commands during l, or else when l began.
func (l *tenure) lastUse(trips []roundTrip) time.Duration {
	used := l.began
	for _, x := range trips {
		if x.token != "" && x.write.began < l.ended && !l.conn.blocked {
			used = max(used, x.write.began)
		}
	}
	return used
}

// mayRemove reports whether a fault or a timeout justifies closing the connection of l.
func (v *evidence) mayRemove(l *tenure, trips []roundTrip) bool {
	c := l.conn
	o := &v.w.p.opt
	if c.mayEnd || c.failed || c.stuckFor >= or(o.WriteTimeout, 5*time.Second) {
		return true
	}

	// Without a ReadTimeout, only the wait for a connection that the pool wants back is limited.
	if o.ReadTimeout < 0 && !l.handoff {
		return false
	}
	return replyWait(trips, c.closedAt) >= or(max(o.ReadTimeout, 0), 5*time.Second)
}

// checkHold checks that no command was written to the connection of l after that had expired. The
// engine uses each connection for 100 ms at least.
func (v *evidence) checkHold(n int, l *tenure, trips []roundTrip) {
	maxHold := v.w.p.opt.MaxHold
	if maxHold > 0 && l.ended > l.began && (l.expires == 0 || l.expires > l.began+maxHold) {
		v.fail("P7: wire %d was leased at %v and expires at %v, despite MaxHold", n, l.began, l.expires)
	}
	if l.expires == 0 || l.conn.blocked {
		return
	}

	limit := max(l.expires, l.began+100*ms)
	if l.stale {
		limit = max(limit, l.began+maxHold)
	}
	for i, x := range trips {
		// A keepalive ping does not renew the connection, nor do the commands in the same write.
		withPing := slices.ContainsFunc(trips[i:], func(y roundTrip) bool { return y.token == "" && y.write == x.write })
		if x.write.began > limit+15*ms && x.write.began < l.ended && !withPing {
			v.fail("P7: %s was written to wire %d at %v, which had expired at %v", x.token, n, x.write.began, limit)
			return
		}
	}
}

// checkIdleRelease checks that l did not outlast IdleRelease with nothing but pings to do.
func (v *evidence) checkIdleRelease(n int, l *tenure, trips []roundTrip) {
	idleRelease := v.w.p.opt.IdleRelease
	if idleRelease == 0 || l.conn.blocked {
		return
	}

	used := l.began
	for _, x := range trips {
		slowPing := x.token == "" && x.answeredAt-x.write.began > 5*ms
		if !x.answered || slowPing {
			return // the engine does not release a connection while a reply is due
		}
		if x.token != "" || x.write.began <= v.w.lastPing {
			used = max(used, x.answeredAt)
		}
	}

	if l.ended-used > idleRelease+time.Second {
		v.fail("P8: wire %d was idle from %v and kept until %v", n, used, l.ended)
	}
}

// checkNothingAtomic checks that no Atomic command was written to a connection that cannot run it.
func (v *evidence) checkNothingAtomic(n int, trips []roundTrip) {
	for _, x := range trips {
		if x.token != "" && v.w.byToken[x.token].plan.atomic {
			v.fail("P3: the atomic %s was written to wire %d", x.token, n)
		}
	}
}

// checkBound checks that no command with a Spec.Conn was written to another connection.
func (v *evidence) checkBound(n int, c *recordingConn, trips []roundTrip) {
	for _, x := range trips {
		if r := v.w.byToken[x.token]; r != nil && r.boundTo != nil && r.boundTo.Conn.(recorded).recording() != c {
			v.fail("P3: %s was written to wire %d, but is bound to another", x.token, n)
		}
	}
}

// hadOtherConn reports whether a connection other than that of Spec.Conn was leased while r was pending.
func (v *evidence) hadOtherConn(r *record) bool {
	return r.boundTo != nil && slices.ContainsFunc(v.w.tenures, func(l *tenure) bool {
		return l.leased != r.boundTo && l.began <= r.settledAt && r.submittedAt <= l.ended
	})
}

// timeLimit returns how long after its submission r times out, or 0 for never.
func (r *record) timeLimit() time.Duration {
	limit := r.plan.timeout
	if r.op == "Submit" && r.ctx.how == "deadline" && (limit == 0 || r.ctx.at < limit) {
		return max(r.ctx.at, 1)
	}
	return limit
}

// checkCause checks that the program contains a cause for the error of r.
func (v *evidence) checkCause(r *record) {
	if r.err != nil && !v.hasCause(r) {
		v.fail("P1: %s failed without a cause: %v", r.plan.token, r.err)
	}

	if limit := r.timeLimit(); limit > 0 && r.decodes > 0 && r.decodedAt > r.submittedAt+limit+15*ms {
		v.fail("P9: %s got a reply at %v, after its limit of %v", r.plan.token, r.decodedAt, limit)
	}
}

func (v *evidence) hasCause(r *record) bool {
	w := v.w
	o := &w.p.opt
	ce, ok := r.err.(*fdengine.CallError)
	if !ok {
		return v.explains(r, r.err)
	}

	switch ce.Class {
	case nil:
		return v.explains(r, ce.Cause) || ce.Fate == fdengine.MaybeExecuted && v.lostConn(r)
	case fdengine.ErrBudget, fdengine.ErrPoisoned:
		return v.lostConn(r)
	case fdengine.ErrClosed:
		return w.stoppedBy(r.settledAt)
	case fdengine.ErrTimeout:
		return r.timeLimit() > 0 && r.settledAt >= r.submittedAt+r.timeLimit()-1
	case fdengine.ErrQueueFull:
		limited := o.Window > 0 && o.Queue > 0 || o.WindowBytes > 0 && o.QueueBytes > 0
		return r.op == "TrySubmit" && limited
	case fdengine.ErrTooLarge:
		if ce.Fate == fdengine.NotSent {
			return o.MaxRequest > 0 && r.plan.size+100 > o.MaxRequest
		}
		return r.oversized || w.p.surplus
	case fdengine.ErrStreamBroken:
		return r.sequence != nil && r.sequence.stream != nil // checkOrder looks for the gap
	case fdengine.ErrUnavailable:
		return v.hadOutage(r.settledAt)
	case fdengine.ErrOtherConn:
		return v.hadOtherConn(r)
	}
	return false
}

// explains reports whether err comes from the command r itself, its caller or the reply to it.
func (v *evidence) explains(r *record, err error) bool {
	pl := r.plan
	if p, ok := err.(*panics.Error); ok {
		ownFault := pl.encode + pl.decode + pl.judge
		rerouted := p.Boundary == "Reroute" && v.w.refused[pl.token] > 0
		return rerouted || strings.Contains(ownFault, "panics") || strings.Contains(ownFault, "exits")
	}

	if _, ok := err.(*scripted.ServerError); ok {
		return v.w.refused[pl.token] > 0 || v.w.p.surplus
	}

	switch {
	case err == errEncode:
		return pl.encode == "fails"
	case err == errVeto:
		return pl.encode == "is vetoed"
	case err == errDecode:
		return pl.decode == "fails"
	case errors.Is(err, errNotAtomic):
		return pl.atomic && slices.ContainsFunc(v.w.conns, func(c *recordingConn) bool { return c.notAtomic })
	case errors.Is(err, context.Canceled), errors.Is(err, context.DeadlineExceeded):
		canceled := r.canceledAt > 0 && r.canceledAt <= max(r.settledAt, 1)
		return canceled || r.withdrawn || r.rejected && r.ctx.how != ""
	}
	return false
}

// lostConn reports whether a connection was closed while r was pending.
func (v *evidence) lostConn(r *record) bool {
	return slices.ContainsFunc(v.w.tenures, func(l *tenure) bool {
		return !l.put && r.submittedAt <= l.ended && l.ended <= r.settledAt
	})
}

// hadOutage reports whether, by the time at, an attempt to connect had failed or been slow, or a
// connection had been lost or taken back.
func (v *evidence) hadOutage(at time.Duration) bool {
	w := v.w
	slow := slices.ContainsFunc(w.leasing, func(l [2]time.Duration) bool { return l[0] <= at && l[1] > l[0] })
	lost := slices.ContainsFunc(w.tenures, func(l *tenure) bool { return l.ended <= at && (!l.put || l.handoff) })
	return slow || lost || len(w.failed) > 0 && w.failed[0] <= at
}
