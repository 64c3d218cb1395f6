package fdengine_test

import (
	"errors"
	"slices"

	"github.com/fdengine/fullduplex/carry"
	"github.com/fdengine/fullduplex/fdengine"
	"github.com/fdengine/fullduplex/internal/testrig/scripted"
	"github.com/fdengine/fullduplex/panics"
)

// checkOrder checks the order of commands (P6) and the isolation of retries after a connection
// failure (P5).
func (v *evidence) checkOrder() {
	for _, l := range v.w.sequences {
		v.checkSubmitOrder(l)
		for i, r := range l.all {
			if errors.Is(r.err, fdengine.ErrStreamBroken) && !slices.ContainsFunc(l.all, v.mayBreak) {
				v.fail("P6: %s of %s is broken, and nothing in it failed", r.plan.token, l.name)
			}
			if l.stream != nil && v.brokeStream(r) {
				v.checkAfterGap(r, l.all[i+1:])
			}
		}
	}
	v.checkReplayOrder()
	v.checkIsolation()
}

func before(a, b [2]int) bool { return a[0] < b[0] || a[0] == b[0] && a[1] < b[1] }

// requeued reports whether r may have been retried out of order, because the server refused it or
// its own Verdict requested a retry.
func (v *evidence) requeued(r *record) bool { return v.w.refused[r.plan.token] > 0 || r.verdictRetry }

// checkSubmitOrder checks that the commands of l were first written in submission order. If l is a
// Stream and connections are fenced, they must also be first executed in that order.
func (v *evidence) checkSubmitOrder(l *sequence) {
	var last, ran string
	for _, r := range l.all {
		tok := r.plan.token
		if at, sent := v.first[tok]; sent {
			if last != "" && before(at, v.first[last]) {
				v.fail("P6: %s of %s left before %s", tok, l.name, last)
			}
			last = tok
		}
		if at, done := v.order[tok]; done && l.stream != nil && v.w.p.fenced && !v.requeued(r) {
			if ran != "" && at < v.order[ran] {
				v.fail("P6: %s of %s was executed before %s", tok, l.name, ran)
			}
			ran = tok
		}
	}
}

// refusal reports whether the reply to r breaks a Stream: the reply was a refusal, or the command's
// own code panicked on it.
func refusal(r *record) bool {
	var se *scripted.ServerError
	var ce *fdengine.CallError
	if errors.As(r.err, &ce) && ce.Class == nil && ce.Fate != carry.NotSent {
		if _, panicked := ce.Cause.(*panics.Error); panicked {
			return true
		}
	}
	return r.verdictRetry || r.decodes > 0 && errors.As(r.err, &se) && scripted.Judge(se.Line).Then != fdengine.Deliver
}

// unknownOutcome reports whether the caller of r cannot know what became of it, although the
// connection did not fail first.
func unknownOutcome(r *record) bool {
	inDoubt := fdengine.FateOf(r.err) == carry.MaybeExecuted && (r.decodes > 0 || withdrawn(r))
	return inDoubt || errors.Is(r.err, fdengine.ErrTooLarge) && fdengine.FateOf(r.err) == carry.Answered
}

// brokeStream reports whether r definitely broke its Stream.
func (v *evidence) brokeStream(r *record) bool {
	o := &v.w.p.opt
	switch {
	case refusal(r), unknownOutcome(r):
		return true
	case fdengine.FateOf(r.err) == carry.Answered, r.decodes > 0, r.rejected, withdrawn(r),
		errors.Is(r.err, fdengine.ErrClosed), errors.Is(r.err, fdengine.ErrStreamBroken):
		return false
	}
	// A Do call that failed while blocked by backpressure never joined its Stream.
	return v.written[r.plan.token] > 0 || r.op == "Submit" || r.op == "TrySubmit" ||
		errors.Is(r.err, fdengine.ErrTimeout) && o.Window == 0 && o.Queue == 0 && o.WindowBytes == 0 && o.QueueBytes == 0
}

// waitExpired reports whether r failed with an outage, a timeout or an unsuitable connection, which
// may have happened while it was blocked by backpressure.
func (v *evidence) waitExpired(r *record) bool {
	return errors.Is(r.err, fdengine.ErrUnavailable) || errors.Is(r.err, fdengine.ErrTimeout) || errors.Is(r.err, errNotAtomic) ||
		errors.Is(r.err, fdengine.ErrOtherConn)
}

// mayBreak reports whether r may have broken its Stream.
func (v *evidence) mayBreak(r *record) bool {
	return v.requeued(r) || refusal(r) || unknownOutcome(r) || r.err != nil && (!r.rejected || v.waitExpired(r)) && !errors.Is(r.err, fdengine.ErrStreamBroken) &&
		fdengine.FateOf(r.err) != carry.Answered && !(withdrawn(r) && r.withdrawnOn == 0 && fdengine.FateOf(r.err) == carry.NotSent)
}

// checkAfterGap checks that the later commands of a Stream were not sent after r broke it, up to
// the next Reset. Commands that were in flight together with r may still run.
func (v *evidence) checkAfterGap(r *record, later []*record) {
	tok := r.plan.token
	for _, next := range later {
		if next.epoch != r.epoch {
			return
		}
		afterwards := r.op == "Do" || next.submittedAt > r.settledAt
		if n := next.plan.token; v.written[n] > 0 && (afterwards || v.written[tok] == 0 || v.last[n][0] > v.last[tok][0]) {
			v.fail("P6: %s was sent behind the gap %s of %s: %v", n, tok, r.sequence.name, r.err)
		}
	}
}

// checkReplayOrder checks that each connection sends retried commands before new ones, and in their
// original order.
func (v *evidence) checkReplayOrder() {
	for n, log := range v.logs {
		fresh, last := "", ""
		for at, s := range log {
			first := v.first[s.token]
			switch {
			case v.requeued(v.w.byToken[s.token]):
			case first == [2]int{n, at}:
				fresh = s.token
			case fresh != "":
				v.fail("P6: on wire %d %s is sent again behind %s, which had not left before", n, s.token, fresh)
			case last != "" && before(first, v.first[last]):
				v.fail("P6: on wire %d %s is sent again behind %s, which had left after it", n, s.token, last)
			default:
				last = s.token
			}
		}
	}
}

// checkIsolation checks that after a connection fails with commands in flight and no reply, the
// next connection sends only one command until that command is answered. It also checks that a
// command that failed with ErrPoisoned was the last one written to its connection, or alone in a
// later write that failed.
func (v *evidence) checkIsolation() {
	for n := 0; n+1 < len(v.logs); n++ {
		c, next := v.conns[n], v.conns[n+1]
		lost := slices.ContainsFunc(v.logs[n], func(s sent) bool { return v.last[s.token][0] > n })
		if c.leaseCount != 1 || c.in > handshakeReply || next.leaseCount != 1 || !lost {
			continue
		}
		if log := v.logs[n+1]; len(log) > 1 && (next.outAtReply == 0 || log[1].end <= next.outAtReply) {
			v.fail("P5: wire %d died without an answer, and on the next one %s is not alone", n, log[0].token)
		}
	}
	for _, r := range v.w.records {
		if !errors.Is(r.err, fdengine.ErrPoisoned) || v.truncated > 0 {
			continue
		}
		at := v.last[r.plan.token]
		triedLater := slices.ContainsFunc(v.conns[at[0]:], func(c *recordingConn) bool { return c.failedAlone(r.plan.token) })
		if !triedLater && at[1] != len(v.logs[at[0]])-1 {
			v.fail("P5: %s was not alone on wire %d: %v", r.plan.token, at[0], r.err)
		}
	}
}
