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
	"github.com/fdengine/fullduplex/internal/scripted"
	"github.com/fdengine/fullduplex/panics"
)

// evidence is what the witnesses say after a run: the client's wires, the server, the records.
type evidence struct {
	w     *world
	execs map[string]int
	order map[string]int // token: place of its first execution
	wires [][]sent       // of connections that were lent
	conns []*wire
	left  map[string]int    // token: whole sends on the wires
	first map[string][2]int // token: wire and place of its first whole send
	last  map[string][2]int // and of its last one
	torn  int               // connections on which the last command left in part
	exact bool              // all connections know what they accepted
	real  []time.Duration   // when commands had a real answer
	bad   []string
}

func (v *evidence) fail(format string, args ...any) {
	v.bad = append(v.bad, fmt.Sprintf(format, args...))
}

// judge holds everything that was seen against the promises. The run is over: nothing else moves.
func (w *world) judge() []string {
	w.mu.Lock()
	defer w.mu.Unlock() // orders this behind timers that fired last
	v := &evidence{w: w, execs: w.server.AllExecutions(), order: map[string]int{}, left: map[string]int{},
		first: map[string][2]int{}, last: map[string][2]int{}, exact: true, bad: w.bad}
	for i, token := range slices.Backward(w.server.Order()) {
		v.order[token] = i
	}
	for _, c := range w.wires {
		log, torn, err := c.log()
		if err != nil {
			v.fail("P1: what was written is no stream of requests: %v", err)
		}
		if c.loans == 0 {
			continue
		}
		v.exact = v.exact && c.exact
		if torn {
			v.torn++
		}
		for at, s := range log {
			place := [2]int{len(v.wires), at}
			if v.left[s.token]++; v.left[s.token] == 1 {
				v.first[s.token] = place
			}
			v.last[s.token] = place
			if r := w.byToken[s.token]; r.plan.front == "ECHO" && s.front != "p"+s.token || r.plan.front == "ASKING" && s.front != "ASKING" {
				v.fail("P1: on wire %d %s is not behind the rest of its own request", place[0], s.token)
			}
		}
		v.wires, v.conns = append(v.wires, log), append(v.conns, c)
	}
	for _, r := range w.records {
		if r.err == nil && !refusal(r) { // a refusal that is the answer ends no outage
			v.real = append(v.real, r.decoded)
		}
	}
	for _, r := range w.records {
		v.settled(r)
		v.times(r)
		if !w.p.surplus {
			v.fate(r)
			v.sends(r)
		}
	}
	if !w.p.surplus && w.second == nil {
		v.orders()
	}
	v.books()
	return v.bad
}

// settled is P1 and P9: one outcome, no trace of what was rejected, and hands off afterwards.
func (v *evidence) settled(r *record) {
	tok := r.plan.token
	if r.told != 1 {
		v.fail("P1: %s was settled %d times", tok, r.told)
	}
	if r.touched != "" {
		v.fail("P2: %s: %s", tok, r.touched)
	}
	if r.decodes > 1 {
		v.fail("P1: %s was decoded %d times", tok, r.decodes)
	}
	if r.rejected && (v.left[tok] > 0 || v.execs[tok] > 0 || fdengine.FateOf(r.err) != carry.NotSent) {
		v.fail("P1: %s was rejected with %v and left a trace", tok, r.err)
	}
	if r.left > 0 && r.settled > max(r.left, r.asked) {
		v.fail("P9: %s returned at %v, its context had ended at %v", tok, r.settled, r.left)
	}
}

// fate is P2 and P3.
func (v *evidence) fate(r *record) {
	tok, n, left, refused := r.plan.token, v.execs[r.plan.token], v.left[r.plan.token], v.w.refused[r.plan.token]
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
		case !r.maybe && n != 1:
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
		if n > 0 || left > refused {
			v.fail("P3: %s is not sent, has left %d times, %d refused, executed %d: %v", tok, left, refused, n, r.err)
		}
	case carry.MaybeExecuted:
		if called && ce.Sends == 0 || left+v.partial(r) == 0 && v.exact && (ce.Class == fdengine.ErrUnavailable || len(v.wires) == 0) {
			v.fail("P3: %s never left, and is said to have: %v", tok, r.err)
		}
	case carry.Answered:
		known := answered || errors.Is(r.err, fdengine.ErrTooLarge) || errors.Is(r.err, errDecode) || errors.As(r.err, &pe)
		switch {
		case answered && n > 0:
			v.fail("P3: %s was refused for good and executed: %v", tok, r.err)
		case left == 0, !known, n == 0 && refused == 0:
			v.fail("P3: %s left %d times, was executed %d times and answered with %v", tok, left, n, r.err)
		case r.maybe && strings.HasPrefix(r.answer, "-"):
			v.fail("P3: %s is answered by a refusal, an earlier send may have run: %v", tok, r.err)
		}
	}
}

// sends is P4 and P5, and the count of sends that every outcome carries.
func (v *evidence) sends(r *record) {
	tok, left, refused, o := r.plan.token, v.left[r.plan.token], v.w.refused[r.plan.token], v.w.p.opt
	budget, name := max(or(r.plan.budget, or(o.Budget, 3)), 0), "P5"
	if r.plan.class == carry.NoRetry {
		budget, name = 0, "P4"
	}
	if n := v.execs[tok]; n > budget+1 || left > budget+1+refused {
		v.fail("%s: %s with budget %d was executed %d times, left %d times, %d of them refused", name, tok, budget, n, left, refused)
	}
	if n := v.execs["p"+tok]; n > budget+1 {
		v.fail("%s: the first request of %s with budget %d was executed %d times", name, tok, budget, n)
	}
	var ce *fdengine.CallError
	sends, final := r.sends, true // final: the number is exact
	if r.err != nil {
		if !errors.As(r.err, &ce) {
			return
		}
		spent := errors.Is(ce, fdengine.ErrBudget)
		sends, final = ce.Sends, spent || ce.Fate != carry.MaybeExecuted
		if spent && v.exact && left+v.torn < budget+1 {
			v.fail("P5: the budget of %s is spent after %d sends, it has %d: %v", tok, left, budget+1, r.err)
		}
		if ce.Fate == carry.MaybeExecuted && ce.Class == nil && !withdrawn(r) && r.decodes == 0 && !errors.As(r.err, new(*panics.Error)) && r.plan.class == carry.Replay {
			v.fail("P5: %s may go again and failed: %v", tok, r.err)
		}
	}
	if sends < left || final && v.exact && sends > left+v.partial(r) {
		v.fail("P3: %s speaks of %d sends, %d left: %v", tok, sends, left, r.err)
	}
}

// partial bounds how often r was written in part and may still have had an effect.
func (v *evidence) partial(r *record) int {
	if p := r.plan; p.front == "" || p.front == "ASKING" && p.declares {
		return 0
	}
	return v.torn
}

// withdrawn says whether the outcome of r is that its caller left.
func withdrawn(r *record) bool {
	var ce *fdengine.CallError
	return (r.op == "Do" || r.op == "DoBatch") && errors.As(r.err, &ce) && ce.Class == nil &&
		(errors.Is(ce, context.Canceled) || errors.Is(ce, context.DeadlineExceeded))
}

// times is about how long an outcome may take, and how long a failure for want of a connection
// must.
func (v *evidence) times(r *record) {
	p := v.w.p
	if r.op == "DoBatch" || r.op != "Do" && p.loose {
		return // told later than decided
	}
	by := r.plan.timeout
	if r.op == "Submit" && r.ctx.how == "deadline" && (by == 0 || r.ctx.at < by) {
		by = max(r.ctx.at, 1)
	}
	if took := r.settled - r.asked; by > 0 && took > by+15*ms {
		v.fail("P9: %s was to settle within %v, took %v: %v", r.plan.token, by, took, r.err)
	}
	if r.plan.fast && v.left[r.plan.token] == 0 && v.w.second == nil && slices.ContainsFunc(v.w.failed, func(at time.Duration) bool { return r.asked < at && at < r.settled }) {
		v.fail("P9: %s fails fast and waited from %v to %v: %v", r.plan.token, r.asked, r.settled, r.err)
	}
	var ce *fdengine.CallError
	if !errors.As(r.err, &ce) || ce.Class != fdengine.ErrUnavailable || r.plan.fast || len(p.leases) > 0 {
		return
	}
	outage := min(or(p.opt.MaxOutage, 30*time.Second), 5*time.Second)
	since := r.settled - outage + ms
	if outage < 0 || since < 0 || len(v.w.refused) == 0 && slices.ContainsFunc(v.real, func(at time.Duration) bool { return since < at && at < r.settled }) {
		v.fail("P5: %s failed at %v for an outage of %v: %v", r.plan.token, r.settled, outage, r.err)
	}
}

// books is P7, P8 and P1 in numbers: what the engine counted, and what it gave back.
func (v *evidence) books() {
	w, s := v.w, v.w.Stats()
	if w.second != nil {
		o := w.second.Stats()
		s.Accepted += o.Accepted - s.Moved - o.Moved // each counts what came to it from the other
		s.Moved = 0
		s.Settled, s.Answered, s.NotSent, s.Maybe = s.Settled+o.Settled, s.Answered+o.Answered, s.NotSent+o.NotSent, s.Maybe+o.Maybe
		s.Rejected += o.Rejected
		s.QueueCommands, s.QueueBytes = s.QueueCommands+o.QueueCommands, s.QueueBytes+o.QueueBytes
	} else {
		s.Accepted, s.Moved = s.Accepted-s.Moved, 0 // back to itself
	}
	if s.Accepted != s.Settled || s.Settled != s.Answered+s.NotSent+s.Maybe || s.Accepted+s.Rejected != uint64(w.calls) {
		v.fail("P1: the books of %d calls are not even: %+v", w.calls, s)
	}
	if s.QueueCommands != 0 || s.QueueBytes != 0 || s.InFlightCommands != 0 || s.InFlightBytes != 0 {
		v.fail("P8: gauges at the end: %+v", s)
	}
	untold := 0 // a caller who leaves while the engine ends may come too late for the Observer
	for _, r := range w.records {
		if withdrawn(r) {
			untold++
		}
	}
	if n := int(s.Settled) - w.samples; w.p.observed && (n < 0 || n > untold) {
		v.fail("P1: %d samples of %d outcomes", w.samples, s.Settled)
	}
	if err := w.leaser.Check(); err != nil {
		v.fail("P7: %v", err)
	}
}

var modelTokens = regexp.MustCompile(`\b(?:c\d+|health)\b`)

// explain is the history of the commands that the violations name.
func (w *world) explain(bad []string) string {
	var b strings.Builder
	named := modelTokens.FindAllString(strings.Join(bad, "\n"), -1)
	for _, r := range w.records {
		if slices.Contains(named, r.plan.token) {
			fmt.Fprintf(&b, "%s: asked %v, left %v, decoded %v, settled %v, told %d, rejected %v, sends %d, maybe %v, answer %q\n  %v\n",
				r.plan.token, r.asked, r.left, r.decoded, r.settled, r.told, r.rejected, r.sends, r.maybe, r.answer, r.err)
		}
	}
	for i, c := range w.wires {
		log, torn, _ := c.log()
		fmt.Fprintf(&b, "wire %d (%d loans, exact %v, %d bytes out, torn %v, %d in, last at %v):", i, c.loans, c.exact, len(c.out), torn, c.in, c.at)
		for _, s := range log {
			fmt.Fprintf(&b, " %s", s.token)
		}
		fmt.Fprintln(&b)
	}
	fmt.Fprintf(&b, "executed: %v\nremoved: %v\nstats: %+v\n", w.server.Order(), w.leaser.Reasons(), w.Stats())
	return b.String()
}
