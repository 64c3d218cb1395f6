package fdengine_test

import (
	"context"
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/fdengine/fullduplex/carry"
	"github.com/fdengine/fullduplex/fdengine"
	"github.com/fdengine/fullduplex/internal/testrig/scripted"
	"github.com/fdengine/fullduplex/panics"
)

// evidence holds the observations of a finished run, collected from the client's connections, the
// server and the command records. Its check methods compare them with the guarantees P1 to P11 of
// docs/ENGINE.md.
type evidence struct {
	w          *world
	execs      map[string]int    // number of executions, by token
	order      map[string]int    // position of the first execution, by token
	logs       [][]sent          // the commands written to each connection that was leased
	conns      []*recordingConn  // the connections that were leased, parallel to logs
	written    map[string]int    // number of complete writes, by token
	ignored    map[string]int    // how many of those were behind a last reply that the engine may believe
	excused    map[string]int    // how many were behind one that it must believe
	first      map[string][2]int // connection and position of the first complete write, by token
	last       map[string][2]int // connection and position of the last complete write, by token
	truncated  int               // number of connections whose last command was partly written
	exact      bool              // every connection reports exact byte counts for failed writes
	answeredAt []time.Duration   // times of the successful replies
	bad        []string          // violations found so far

	trips map[string][]roundTrip // by token
}

func (v *evidence) fail(format string, args ...any) {
	v.bad = append(v.bad, fmt.Sprintf(format, args...))
}

// connsByFirstLease returns the connections in the order of their use, after those that were never leased.
// That is not the order of their dials, since a pool may lend a newer connection before an older one.
func (w *world) connsByFirstLease() []*recordingConn {
	firstLease := func(c *recordingConn) int {
		return slices.IndexFunc(w.tenures, func(l *tenure) bool { return l.conn == c })
	}
	return slices.SortedStableFunc(slices.Values(w.conns), func(a, b *recordingConn) int { return firstLease(a) - firstLease(b) })
}

// check returns the guarantees that the run violated. Call it only after the run has finished.
func (w *world) check() []string {
	w.mu.Lock()
	defer w.mu.Unlock() // the lock synchronizes with timer callbacks that ran late
	v := &evidence{w: w, execs: w.server.AllExecutions(), order: map[string]int{}, written: map[string]int{},
		first: map[string][2]int{}, last: map[string][2]int{}, ignored: map[string]int{}, excused: map[string]int{}, exact: true, bad: w.bad}
	for i, token := range slices.Backward(w.server.Order()) {
		v.order[token] = i
	}
	for _, c := range w.connsByFirstLease() {
		log, truncated, err := c.log()
		if err != nil {
			v.fail("P1: what was written is no stream of requests: %v", err)
		}
		if c.leaseCount == 0 {
			continue
		}
		v.checkWakeUps(c)
		v.exact = v.exact && c.exact
		if truncated {
			v.truncated++
		}
		for at, s := range log {
			place := [2]int{len(v.logs), at}
			v.written[s.token]++
			if v.written[s.token] == 1 {
				v.first[s.token] = place
			}
			v.last[s.token] = place
			if r := w.byToken[s.token]; r.plan.leading == "ECHO" && s.leading != "p"+s.token || r.plan.leading == "ASKING" && s.leading != "ASKING" {
				v.fail("P1: on wire %d %s is not behind the rest of its own request", place[0], s.token)
			}
		}
		v.countIgnored(c, log)
		v.logs, v.conns = append(v.logs, log), append(v.conns, c)
	}
	v.checkTenures()
	for _, r := range w.records {
		if r.err == nil && !refusal(r) { // a delivered refusal does not end an outage
			v.answeredAt = append(v.answeredAt, r.decodedAt)
		}
	}
	for _, r := range w.records {
		v.checkSettled(r)
		v.checkTimes(r)
		v.checkCause(r)
		v.checkSample(r)
		if w.p.onReply && !w.p.surplus {
			v.checkOnReply(r)
		}
		if !w.p.surplus {
			v.checkFate(r)
			v.checkSends(r)
		}
	}
	if !w.p.surplus && w.second == nil {
		v.checkOrder()
	}
	v.checkCounters()
	return v.bad
}

// checkTenures checks each lease, and fills in v.trips.
func (v *evidence) checkTenures() {
	v.trips = map[string][]roundTrip{}
	for _, c := range v.conns {
		trips, leftover := c.roundTrips()
		for _, x := range trips {
			v.trips[x.token] = append(v.trips[x.token], x)
		}

		for _, l := range v.w.tenures {
			if l.conn == c {
				v.checkTenure(l, trips, leftover)
			}
		}
	}
}

// countIgnored counts the commands that were written to c behind a last reply. log is its output.
func (v *evidence) countIgnored(c *recordingConn, log []sent) {
	token := v.w.lasts[string(lastMark.Find(c.replies))]
	if token == "" {
		return
	}
	// A retry on the same connection follows the reply to the attempt before it.
	for _, s := range slices.Backward(log) {
		if s.token == token {
			return
		}
		v.ignored[s.token]++
		if v.w.byToken[token].plan.judge == "" {
			v.excused[s.token]++
		}
	}
}

// checkSettled checks that r completed once and left no trace if it was rejected (P1), that the
// engine did not misuse it (P2), and that it returned as soon as its context was done (P9).
func (v *evidence) checkSettled(r *record) {
	tok := r.plan.token
	if r.completions != 1 {
		v.fail("P1: %s was settled %d times", tok, r.completions)
	}
	if r.misuse != "" {
		v.fail("P2: %s: %s", tok, r.misuse)
	}
	if r.decodes > 1 {
		v.fail("P1: %s was decoded %d times", tok, r.decodes)
	}
	if r.rejected && (v.written[tok] > 0 || v.execs[tok] > 0 || fdengine.FateOf(r.err) != carry.NotSent) {
		v.fail("P1: %s was rejected with %v and left a trace", tok, r.err)
	}
	if r.withdrawnOn > 0 && v.w.second == nil {
		for _, c := range v.w.conns[r.withdrawnOn:] {
			log, _, _ := c.log()
			for _, s := range log {
				if s.token == tok {
					v.fail("P9: %s was sent on a connection dialed after Withdraw", tok)
				}
			}
		}
	}
	due := max(r.canceledAt, r.submittedAt)
	if p := v.w.p; p.hasSockets() && p.hasDialFault("buffer") && r.ctx.how != "gone before" {
		due = max(due, r.submittedAt+maxLoan)
	}
	if r.canceledAt > 0 && r.settledAt > due {
		v.fail("P9: %s returned at %v, its context had ended at %v", tok, r.settledAt, r.canceledAt)
	}
}

// checkFate checks that a successful r received its reply (P2), and that the reported fate agrees
// with the bytes written and the server's executions (P3).
func (v *evidence) checkFate(r *record) {
	tok := r.plan.token
	n := v.execs[r.plan.token]
	written := v.written[r.plan.token]
	refused := v.w.refused[r.plan.token] + v.ignored[r.plan.token]
	if first := v.execs["p"+tok]; first > 0 && fdengine.FateOf(r.err) == carry.NotSent {
		v.fail("P3: %s is not sent, but its first request was executed %d times: %v", tok, first, r.err)
	} else if first > 1 && r.decodes > 0 && !r.maybe {
		v.fail("P3: the first request of %s was executed %d times, but its reply reports no earlier send", tok, first)
	}
	if r.err == nil {
		switch {
		case n == 0:
			v.fail("P3: %s succeeded and was not executed", tok)
		case r.decodes != 1:
			v.fail("P2: %s succeeded without its reply", tok)
		case r.plan.decode != "":
			v.fail("P1: %s succeeded although its decoder failed", tok)
		case !r.maybe && !r.encoded && n != 1:
			v.fail("P3: %s was executed %d times, its reply says that no earlier send may have run", tok, n)
		}
		return
	}
	var ce *fdengine.CallError
	var se *scripted.ServerError
	var pe *panics.Error
	called, answered := errors.As(r.err, &ce), errors.As(r.err, &se)
	fate := fdengine.FateOf(r.err)
	if errors.Is(r.err, fdengine.ErrNotSent) != (called && fate == carry.NotSent) ||
		errors.Is(r.err, fdengine.ErrMaybeExecuted) != (called && fate == carry.MaybeExecuted) {
		v.fail("P3: %s: the classes of %v contradict its fate", tok, r.err)
	}
	switch fate {
	case carry.NotSent:
		if n > 0 || written > refused {
			v.fail("P3: %s is not sent, has left %d times, %d refused, executed %d: %v", tok, written, refused, n, r.err)
		}
	case carry.MaybeExecuted:
		if !called {
			v.fail("P3: %s failed with a %T, which has no fate: %v", tok, r.err, r.err)
			return
		}

		lostInFlight := (ce.Class == nil || errors.Is(ce, fdengine.ErrBudget)) && !withdrawn(r)
		if lostInFlight && written > 0 && written == v.excused[tok] && v.exact && v.truncated == 0 {
			v.fail("P3: %s was only ever written behind a last reply, and failed: %v", tok, r.err)
		}
		if ce.Sends == 0 || written+v.partial(r) == 0 && v.exact && (ce.Class == fdengine.ErrUnavailable || len(v.logs) == 0) {
			v.fail("P3: %s never left, and is said to have: %v", tok, r.err)
		}
	case carry.Answered:
		known := answered || errors.Is(r.err, fdengine.ErrTooLarge) || errors.Is(r.err, errDecode) || errors.As(r.err, &pe)
		switch {
		case answered && n > 0:
			v.fail("P3: %s was refused for good and executed: %v", tok, r.err)
		case written == 0, !known, n == 0 && refused == 0:
			v.fail("P3: %s left %d times, was executed %d times and answered with %v", tok, written, n, r.err)
		case r.maybe && strings.HasPrefix(r.answer, "-"):
			v.fail("P3: %s is answered by a refusal, an earlier send may have run: %v", tok, r.err)
		}
	}
}

// checkSends checks that r ran at most once if it is NoRetry (P4) and otherwise within its budget
// (P5), and that its outcome reports the right number of sends.
func (v *evidence) checkSends(r *record) {
	tok := r.plan.token
	written := v.written[r.plan.token]
	refused := v.w.refused[r.plan.token] + v.ignored[r.plan.token]
	o := v.w.p.opt
	budget, name := max(or(r.plan.budget, or(o.Budget, 3)), 0), "P5"
	if r.plan.class == carry.NoRetry {
		budget, name = 0, "P4"
	}
	if n := v.execs[tok]; n > budget+1 || written > budget+1+refused {
		v.fail("%s: %s with budget %d was executed %d times, left %d times, %d of them refused", name, tok, budget, n, written, refused)
	}
	if n := v.execs["p"+tok]; n > budget+1 {
		v.fail("%s: the first request of %s with budget %d was executed %d times", name, tok, budget, n)
	}
	var ce *fdengine.CallError
	sends, final := r.sends, true // final: sends must be exact, not only an upper bound
	if r.encoded && !errors.As(r.err, &ce) {
		return
	}
	if r.err != nil {
		if !errors.As(r.err, &ce) {
			return
		}
		spent := errors.Is(ce, fdengine.ErrBudget)
		sends, final = ce.Sends, spent || ce.Fate != carry.MaybeExecuted
		if spent && v.exact && written+v.truncated < budget+1 {
			v.fail("P5: the budget of %s is spent after %d sends, it has %d: %v", tok, written, budget+1, r.err)
		}
		ownFault := errors.As(r.err, new(*panics.Error)) && v.explains(r, ce.Cause) || errors.Is(r.err, errNotAtomic)
		if ce.Fate == carry.MaybeExecuted && ce.Class == nil && !withdrawn(r) && r.decodes == 0 && !ownFault && r.plan.class == carry.Replay {
			v.fail("P5: %s may go again and failed: %v", tok, r.err)
		}
	}
	if sends < written || final && v.exact && sends > written+v.partial(r) {
		v.fail("P3: %s speaks of %d sends, %d left: %v", tok, sends, written, r.err)
	}
}

// partial returns an upper bound on the number of partial writes of r that may have had an effect.
func (v *evidence) partial(r *record) int {
	if p := r.plan; p.leading == "" || p.leading == "ASKING" && p.declares {
		return 0
	}
	return v.truncated
}

// withdrawn reports whether r is a Do or DoBatch call that failed because its context was done, or
// a submitted command that Withdraw canceled.
func withdrawn(r *record) bool {
	var ce *fdengine.CallError
	return (r.withdrawnOn > 0 || r.op == "Do" || r.op == "DoBatch") && errors.As(r.err, &ce) && ce.Class == nil &&
		!errors.Is(ce, errNotAtomic) && (errors.Is(ce, context.Canceled) || errors.Is(ce, context.DeadlineExceeded))
}

// checkTimes checks that r met its deadline, that it did not wait through a failed dial if it is
// FailFast, that it waited no longer than MaxOutage for a dial, and that it did not fail with
// ErrUnavailable before MaxOutage had passed.
func (v *evidence) checkTimes(r *record) {
	p := v.w.p
	if r.op == "DoBatch" || r.op != "Do" && p.slowCompletions {
		return // the outcome may be delivered well after it was decided
	}
	by := r.timeLimit()
	if took := r.settledAt - r.submittedAt; by > 0 && took > by+15*ms {
		v.fail("P9: %s was to settle within %v, took %v: %v", r.plan.token, by, took, r.err)
	}
	if r.plan.failFast && v.written[r.plan.token] == 0 && v.w.second == nil && slices.ContainsFunc(v.w.failed, func(at time.Duration) bool { return r.submittedAt < at && at < r.settledAt }) {
		v.fail("P9: %s fails fast and waited from %v to %v: %v", r.plan.token, r.submittedAt, r.settledAt, r.err)
	}
	for _, lease := range v.w.leasing {
		waited := min(lease[1], r.settledAt) - max(lease[0], r.submittedAt)
		if p.opt.MaxOutage > 0 && v.w.second == nil && waited > p.opt.MaxOutage+15*ms {
			v.fail("P5: %s waited %v for one dial: %v", r.plan.token, waited, r.err)
		}
	}
	var ce *fdengine.CallError
	if !errors.As(r.err, &ce) || ce.Class != fdengine.ErrUnavailable || r.plan.failFast || len(p.leases) > 0 {
		return
	}
	outage := min(or(p.opt.MaxOutage, 30*time.Second), 5*time.Second)
	since := r.settledAt - outage + ms
	if outage < 0 || since < 0 || len(v.w.refused) == 0 && slices.ContainsFunc(v.answeredAt, func(at time.Duration) bool { return since < at && at < r.settledAt }) {
		v.fail("P5: %s failed at %v for an outage of %v: %v", r.plan.token, r.settledAt, outage, r.err)
	}
}

// checkCounters checks that the final Stats account for every call (P1), that nothing is still
// queued or in flight (P8), and that every leased connection was returned (P7).
func (v *evidence) checkCounters() {
	w, s := v.w, v.w.Stats()
	if w.second != nil {
		o := w.second.Stats()
		s.Accepted += o.Accepted - s.Moved - o.Moved // a moved command is accepted by both engines
		s.Moved = 0
		s.Settled = s.Settled + o.Settled
		s.Answered = s.Answered + o.Answered
		s.NotSent = s.NotSent + o.NotSent
		s.Maybe = s.Maybe + o.Maybe
		s.Rejected += o.Rejected
		s.Panics += o.Panics
		s.QueueCommands, s.QueueBytes = s.QueueCommands+o.QueueCommands, s.QueueBytes+o.QueueBytes
	} else {
		// A command that is rerouted to the same engine is accepted twice.
		s.Accepted, s.Moved = s.Accepted-s.Moved, 0
	}
	if s.Accepted != s.Settled || s.Settled != s.Answered+s.NotSent+s.Maybe || s.Accepted+s.Rejected != uint64(w.calls) {
		v.fail("P1: the books of %d calls are not even: %+v", w.calls, s)
	}
	if s.QueueCommands != 0 || s.QueueBytes != 0 || s.InFlightCommands != 0 || s.InFlightBytes != 0 {
		v.fail("P8: gauges at the end: %+v", s)
	}
	if n := w.crashes.Load(); s.Panics != n {
		v.fail("P11: %d panics were counted, %d injected", s.Panics, n)
	}
	unobserved := 0 // a call canceled during Close may settle too late for the Observer
	for _, r := range w.records {
		if withdrawn(r) {
			unobserved++
		}
	}
	if n := int(s.Settled) - w.samples; w.p.observed && (n < 0 || n > unobserved) {
		v.fail("P1: %d samples of %d outcomes", w.samples, s.Settled)
	}
	if err := w.leaser.Check(); err != nil {
		v.fail("P7: %v", err)
	}
}

var modelTokens = regexp.MustCompile(`\b(?:c\d+|health)\b`)

// explain returns the history of the commands named in the violations bad, followed by the
// connection logs and the engine's Stats.
func (w *world) explain(bad []string) string {
	var b strings.Builder
	named := modelTokens.FindAllString(strings.Join(bad, "\n"), -1)
	for _, r := range w.records {
		if slices.Contains(named, r.plan.token) {
			fmt.Fprintf(&b, "%s: asked %v, left %v, decoded %v, settled %v, told %d, rejected %v, sends %d, maybe %v, answer %q\n  %v\n",
				r.plan.token, r.submittedAt, r.canceledAt, r.decodedAt, r.settledAt, r.completions, r.rejected, r.sends, r.maybe, r.answer, r.err)
		}
	}
	for i, c := range w.conns {
		log, truncated, _ := c.log()
		fmt.Fprintf(&b, "wire %d (%d loans, exact %v, %d bytes out, torn %v, %d in, last at %v):", i, c.leaseCount, c.exact, len(c.out), truncated, c.in, c.at)
		for _, s := range log {
			fmt.Fprintf(&b, " %s", s.token)
		}
		fmt.Fprintln(&b)
	}
	for _, l := range w.tenures {
		fmt.Fprintf(&b, "lease of wire %d: %v to %v, expires %v, put %v, %v\n", slices.Index(w.conns, l.conn), l.began, l.ended, l.expires, l.put, l.why)
	}
	fmt.Fprintf(&b, "executed: %v\nstats: %+v\n", w.server.Order(), w.Stats())
	return b.String()
}
