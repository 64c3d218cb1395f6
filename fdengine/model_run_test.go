package fdengine_test

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/fdengine/fullduplex/carry"
	"github.com/fdengine/fullduplex/fdengine"
	"github.com/fdengine/fullduplex/internal/attempt"
	"github.com/fdengine/fullduplex/internal/goroutine"
)

const (
	faultPhase    = 20 * time.Second // how long callers may run before all faults are cleared
	settleTimeout = 90 * time.Second // how long commands may take to settle once faults are cleared
)

// run executes the program: it starts the callers and timed events, waits for the callers and
// closes everything.
func (w *world) run() {
	callers := make(chan struct{})
	stop := make(chan struct{})
	sampled := make(chan struct{})
	for i := range w.p.callers {
		w.wg.Go(func() { w.runCaller(i) })
	}
	for _, c := range w.p.closing {
		if c.at >= 0 {
			w.wg.Go(func() { time.Sleep(c.at); w.end(c) })
		}
	}
	for _, ev := range w.p.events {
		time.AfterFunc(ev.at, func() {
			if !w.faultsOff.Load() {
				ev.do(w)
			}
		})
	}
	go func() { w.sample(callers, stop); close(sampled) }()
	go func() { w.wg.Wait(); close(callers) }()
	if !waitFor(callers, faultPhase+w.p.waits()) {
		w.clearFaults()
		w.server.CloseConns()
		if !waitFor(callers, settleTimeout+w.p.waits()) {
			w.violation("P1: callers hang")
		}
	}
	w.finish(callers)
	close(stop)
	<-sampled
	// Let the server execute any bytes still buffered in the network. NotSent must remain true.
	w.clearFaults()
	time.Sleep(2 * time.Second)
	_ = w.server.Close()
	w.leaser.Close()
}

// waits returns the largest total time that any one caller sleeps between its calls, or waits for a
// very slow reply.
func (p *program) waits() (longest time.Duration) {
	for _, steps := range p.callers {
		var d time.Duration
		for _, s := range steps {
			d += s.wait
		}
		longest = max(longest, d)
	}
	return longest + p.longDelay
}

// waitFor reports whether done is closed within d.
func waitFor(done <-chan struct{}, d time.Duration) bool {
	select {
	case <-done:
		return true
	case <-time.After(d):
		return false
	}
}

// finish closes the engines and waits for the callers. If the program has heal set, it first checks
// that the engine recovers once all faults are cleared.
func (w *world) finish(callers <-chan struct{}) {
	if w.p.heal {
		w.clearFaults()
		time.Sleep(3 * time.Second) // a dial that is already in progress may take this long
		if timeout := w.p.opt.ReadTimeout; timeout <= 0 || timeout > 3*time.Second {
			w.server.CloseConns() // a connection that a fault has silenced would still be open
			// In an expired outage a command gets one connection attempt. That must be neither this one,
			// nor one that it shares with a faulty command that was stuck or that a completion submits.
			time.Sleep(3 * time.Second)
		}
		health := func(token string) error {
			return w.do(w.prepare(&plan{token: token, class: carry.Replay, budget: 1000}, "Do", ctxPlan{how: "deadline", at: settleTimeout}, nil))
		}
		// Calls may give up while one slow dial runs, but no longer.
		err := health("health")
		for end := w.now() + w.p.dialTime; errors.Is(err, fdengine.ErrUnavailable) && w.now() < end; {
			err = health(fmt.Sprint("health", w.now()))
		}
		if err != nil {
			w.violation("P11: a healthy command at the end: %v", err)
		}
		for _, e := range []*fdengine.Engine{w.Engine, w.second} {
			if e != nil && w.shutdown(e, settleTimeout) != nil {
				w.violation("P10: Shutdown on a sound network did not end")
			}
		}
	}
	for _, c := range w.p.closing {
		if c.at < 0 {
			w.end(c)
		}
	}
	w.closeNow()
	if w.second != nil {
		_ = w.second.Close()
		<-w.second.Done()
	}
	if !waitFor(w.Done(), 3*time.Second) {
		w.violation("P10: not done after Close")
		w.clearFaults()
	}
	if !waitFor(callers, 3*time.Second+w.p.waits()) {
		w.violation("P1: callers hang after Close")
		w.hung = true
	}
	<-w.Done() // wait for the last completion
	w.shutdowns.Wait()
}

func (w *world) end(c closing) {
	if c.graceful {
		_ = w.shutdown(w.Engine, c.bound)
	} else {
		w.closeNow()
	}
}

// noteStop records that Close or Shutdown is about to be called, and returns the time.
func (w *world) noteStop() time.Duration {
	w.mu.Lock()
	defer w.mu.Unlock()
	if !w.stopping {
		w.stopping = true
		w.stoppedAt = w.now()
	}
	return w.now()
}

func (w *world) closeNow() {
	before := w.noteStop()
	_ = w.Close()
	if w.now() != before {
		w.violation("P10: Close took time")
	}
}

func (w *world) shutdown(e *fdengine.Engine, bound time.Duration) error {
	before := w.noteStop()
	ctx, cancel := context.WithTimeout(context.Background(), bound)
	defer cancel()
	_, err := e.Shutdown(ctx)
	if took := w.now() - before; took > bound+20*ms {
		w.violation("P10: Shutdown with %v took %v", bound, took)
	}
	if err != nil && !errors.Is(err, context.DeadlineExceeded) {
		w.violation("P10: Shutdown returned %v", err)
	}
	return err
}

// or returns n, or def if n is 0.
func or[N int | time.Duration](n, def N) N {
	if n == 0 {
		return def
	}
	return n
}

// sample polls the engine's Stats until stop is closed. It reports a violation if a gauge exceeds
// its limit, a silent connection outlasts its timeouts, or commands wait beside an unused connection.
func (w *world) sample(callers, stop <-chan struct{}) {
	o := w.p.opt
	window, windowBytes := or(o.Window, 65536), or(o.WindowBytes, 64<<20)
	most, mostBytes := window+or(o.Queue, 65536), windowBytes+or(o.QueueBytes, 64<<20)
	silence := max(or(o.ReadTimeout, 5*time.Second), 3*or(o.WriteTimeout, 5*time.Second)) + 200*ms
	bad := false
	idle := false
	var emptyAt time.Duration      // the time of the last sample with no command in flight
	var stalled bool               // the last sample had commands that could have been written
	var stalledSince time.Duration // the first such sample since progress last changed
	var progress uint64
	hasChildren := false
	mayPause := w.p.wakeUps // the write of a wake-up can block
	w.p.each(func(pl *plan) {
		hasChildren = hasChildren || pl.child != nil
		mayPause = mayPause || pl.judge == "again"
	})
	for n := 0; ; n++ {
		every := 500 * time.Microsecond
		if n > 400 || idle {
			every = 50 * ms
		}
		if waitFor(stop, every) {
			return
		}
		finished := false
		select {
		case <-callers:
			finished = !hasChildren && w.second == nil
		default:
		}
		s := w.Stats()
		total, bytes := s.QueueCommands+s.InFlightCommands, s.QueueBytes+s.InFlightBytes
		idle = finished && total == 0 // only the final health check can follow
		must := func(ok bool, what string) {
			if !ok && !bad {
				bad = true
				w.violation("P8: %s: %+v", what, s)
			}
		}
		must(s.InFlightCommands <= window, "window")
		must(s.InFlightBytes <= windowBytes || s.InFlightCommands <= 1, "window in bytes")
		must(total <= most || w.p.engines > 0, "commands")
		must(bytes <= mostBytes || total <= 1 || w.p.engines > 0, "bytes")
		must(min(s.QueueCommands, s.QueueBytes, s.InFlightCommands, s.InFlightBytes) >= 0, "negative")

		waiting := s.State == "running" && s.QueueCommands > 0 && s.InFlightCommands == 0
		latest := s.Writes + s.Sessions + s.Accepted
		if !stalled || latest != progress {
			stalledSince = w.now()
		}
		stalled = waiting && !mayPause && !w.hasRefused()
		progress = latest
		must(!stalled || w.now()-stalledSince <= 15*ms, "queued commands are not written")

		// Silence counts only while a command is in flight.
		if s.InFlightCommands == 0 {
			emptyAt = w.now()
		} else if o.ReadTimeout >= 0 && w.second == nil {
			w.mu.Lock()
			c := w.leased
			w.mu.Unlock()
			busyFor := w.now() - emptyAt
			must(c == nil || min(c.silent(), busyFor) <= silence, "a silent connection is kept")
		}
	}
}

func (w *world) hasRefused() bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	return len(w.refused) > 0 || w.refusedPing
}

// runCaller performs the steps of the program's i-th caller.
func (w *world) runCaller(i int) {
	sequences := map[int]*sequence{}
	w.mu.Lock()
	w.callerIDs = append(w.callerIDs, goroutine.ID())
	w.mu.Unlock()
	for _, s := range w.p.callers[i] {
		if s.wait > 0 {
			time.Sleep(s.wait)
		}
		l := sequences[s.stream]
		if l == nil {
			l = &sequence{name: fmt.Sprintf("caller %d, stream %d", i, s.stream)}
			if s.stream >= 0 {
				l.stream = w.Stream()
			}
			sequences[s.stream] = l
			w.mu.Lock()
			w.sequences = append(w.sequences, l)
			w.mu.Unlock()
		}
		if w.p.lone {
			w.PretendLoneStreak()
		}
		w.step(s, l)
	}
}

func (w *world) step(s step, l *sequence) {
	switch s.op {
	case "Do":
		w.do(w.prepare(s.cmds[0], s.op, s.ctx, l))
	case "Submit", "TrySubmit":
		r := w.prepare(s.cmds[0], s.op, s.ctx, l)
		if cmd := w.submit(r); s.withdraw {
			w.mu.Lock()
			w.toWithdraw = append(w.toWithdraw, cmd)
			w.mu.Unlock()
		}
	case "DoBatch":
		w.batch(s, l)
	case "Ping":
		ctx, cancel := w.context(s.ctx)
		defer cancel()
		_ = w.Ping(ctx)
		w.mu.Lock()
		w.calls++
		w.lastPing = w.now()
		w.mu.Unlock()
	case "Flush":
		ctx, cancel := w.context(s.ctx)
		defer cancel()
		if err := l.stream.Flush(ctx); err != nil && !errors.Is(err, fdengine.ErrStreamBroken) && ctx.Err() == nil {
			w.violation("P6: Flush: %v", err)
		}
	case "Reset":
		if err := l.stream.Reset(); err != nil && !errors.Is(err, fdengine.ErrClosed) {
			w.violation("P6: Reset: %v", err)
		}
		l.epoch++
	}
}

// prepare creates and registers the record of a call. l needs no lock, because only the caller that
// owns l appends to it.
func (w *world) prepare(pl *plan, op string, ctx ctxPlan, l *sequence) *record {
	r := &record{w: w, plan: pl, op: op, ctx: ctx, submittedAt: w.now()}
	if w.p.lone {
		r.callerID = goroutine.ID()
	}
	if l != nil {
		r.sequence, r.epoch = l, l.epoch
		l.all = append(l.all, r)
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	if pl.bound && len(w.tenures) > 0 {
		r.boundTo = w.tenures[max(len(w.tenures)-1-pl.staleBy, 0)].leased
	}
	w.calls++
	w.records = append(w.records, r)
	w.byToken[pl.token] = r
	return r
}

// context returns a context that is canceled as how specifies. The time of the cancellation is
// stored in each record of rs.
func (w *world) context(how ctxPlan, rs ...*record) (ctx context.Context, cancel func()) {
	end := func(at time.Duration) {
		w.mu.Lock()
		defer w.mu.Unlock()
		for _, r := range rs {
			if r.canceledAt == 0 {
				r.canceledAt = max(at, 1)
			}
		}
	}
	ctx = context.Background()
	switch how.how {
	case "":
		return ctx, func() {}
	case "deadline":
		end(w.now() + how.at)
		return context.WithTimeout(ctx, how.at)
	}
	ctx, stop := context.WithCancel(ctx)
	cancelNow := func() { end(w.now()); stop() }
	switch how.how {
	case "gone before":
		cancelNow()
	case "after":
		t := time.AfterFunc(how.at, cancelNow)
		return ctx, func() { t.Stop(); stop() }
	default:
		for _, r := range rs {
			r.cancel = cancelNow
		}
	}
	return ctx, stop
}

func (w *world) do(r *record) error {
	ctx, cancel := w.context(r.ctx, r)
	defer cancel()
	cmd := newCommand(r)
	do := w.Do
	if r.sequence != nil && r.sequence.stream != nil {
		do = r.sequence.stream.Do
	}
	err := do(ctx, cmd)
	commandOf(cmd).release()
	w.recordOutcome(r, err)
	return err
}

func (w *world) submit(r *record) fdengine.Command {
	ctx, cancel := w.context(r.ctx)
	defer cancel()
	cmd := newCommand(r)
	submit, try := w.Submit, w.TrySubmit
	if r.sequence != nil && r.sequence.stream != nil {
		submit, try = r.sequence.stream.Submit, r.sequence.stream.TrySubmit
	}
	var err error
	if r.op == "TrySubmit" {
		err = try(cmd, w)
	} else {
		err = submit(ctx, cmd, w)
	}
	if err != nil {
		w.mu.Lock()
		r.rejected = true
		w.mu.Unlock()
		commandOf(cmd).release()
		w.recordOutcome(r, err)
	}
	return cmd
}

// withdraw withdraws the commands that wait for it. It runs on the reader, during a delivery.
func (w *world) withdraw() {
	w.mu.Lock()
	cmds := w.toWithdraw
	w.toWithdraw = nil
	for _, cmd := range cmds {
		commandOf(cmd).r.withdrawnOn = len(w.conns)
		commandOf(cmd).r.withdrawn = true
	}
	w.mu.Unlock()
	for _, cmd := range cmds {
		w.Withdraw(cmd)
	}
}

func (w *world) batch(s step, l *sequence) {
	rs := make([]*record, len(s.cmds))
	cmds := make([]fdengine.Command, len(s.cmds))
	errs := make([]error, len(s.cmds))
	for i, pl := range s.cmds {
		rs[i] = w.prepare(pl, "DoBatch", s.ctx, l)
		cmds[i] = newCommand(rs[i])
	}
	ctx, cancel := w.context(s.ctx, rs...)
	defer cancel()
	began := w.now()
	var first error
	switch {
	case s.pipeline:
		first = w.doPipeline(ctx, s, cmds, errs)
	case s.uniform:
		first = w.DoBatch(&attempt.Context{Context: ctx, State: attempt.State{Began: time.Now()}}, cmds, errs)
	default:
		first = w.DoBatch(ctx, cmds, errs)
	}
	mayLast := func(pl *plan) bool { return pl.timeout == 0 || w.now()-began <= pl.timeout+15*ms }
	if len(rs) > 0 && !slices.ContainsFunc(s.cmds, mayLast) {
		w.violation("P9: the batch of %s took %v, longer than each of its timeouts", rs[0].plan.token, w.now()-began)
	}
	var want error
	anySent := false
	for i, r := range rs {
		commandOf(cmds[i]).release()
		w.recordOutcome(r, errs[i])
		if want == nil {
			want = errs[i]
		}
		anySent = anySent || fdengine.FateOf(errs[i]) != fdengine.NotSent
	}
	if unsent, ok := want.(*fdengine.CallError); ok && unsent.Fate == fdengine.NotSent && anySent {
		whole, ok := first.(*fdengine.CallError)
		if !ok || whole.Fate != fdengine.MaybeExecuted || errors.Is(first, fdengine.ErrNotSent) ||
			whole.Class != unsent.Class || unsent.Cause != nil && !errors.Is(first, unsent.Cause) {
			w.violation("P3: DoBatch returned %v although a command was sent; the first error is %v", first, want)
		}
	} else if first != want {
		w.violation("P1: DoBatch returned %v, the first error is %v", first, want)
	}
}
