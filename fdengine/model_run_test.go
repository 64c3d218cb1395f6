package fdengine_test

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/fdengine/fullduplex/carry"
	"github.com/fdengine/fullduplex/fdengine"
)

const (
	patience = 20 * time.Second // of a run, until everything is made sound
	mercy    = 90 * time.Second // after that, for everything to settle
)

func (w *world) run() {
	callers, stop, sampled := make(chan struct{}), make(chan struct{}), make(chan struct{})
	for i := range w.p.callers {
		w.wg.Go(func() { w.call(i) })
	}
	for _, c := range w.p.closing {
		if c.at >= 0 {
			w.wg.Go(func() { time.Sleep(c.at); w.end(c) })
		}
	}
	for _, ev := range w.p.events {
		time.AfterFunc(ev.at, func() {
			if !w.calm.Load() {
				ev.do(w)
			}
		})
	}
	go func() { w.sample(stop); close(sampled) }()
	go func() { w.wg.Wait(); close(callers) }()
	if !waitFor(callers, patience+w.p.waits()) {
		w.sound()
		w.server.CloseConns()
		if !waitFor(callers, mercy+w.p.waits()) {
			w.violation("P1: callers hang")
		}
	}
	w.finish(callers)
	close(stop)
	<-sampled
	// What the network still holds may be executed yet: NotSent must stand all the same.
	w.sound()
	time.Sleep(2 * time.Second)
	_ = w.server.Close()
	w.leaser.Close()
}

// waits is the longest time that a caller spends between its calls.
func (p *program) waits() (longest time.Duration) {
	for _, steps := range p.callers {
		var d time.Duration
		for _, s := range steps {
			d += s.wait
		}
		longest = max(longest, d)
	}
	return longest
}

// waitFor waits for done, for d at most.
func waitFor(done <-chan struct{}, d time.Duration) bool {
	select {
	case <-done:
		return true
	case <-time.After(d):
		return false
	}
}

// finish ends the engines.
func (w *world) finish(callers <-chan struct{}) {
	if w.p.heal {
		w.sound()
		time.Sleep(3 * time.Second) // a dial that began before may take that long
		if w.p.opt.ReadTimeout <= 0 {
			w.server.CloseConns() // nothing else ends a silent one soon
		}
		r := w.prepare(&plan{token: "health", class: carry.Replay, budget: 1000}, "Do", leave{how: "deadline", at: mercy}, nil)
		if err := w.do(r); err != nil {
			w.violation("P11: a healthy command at the end: %v", err)
		}
		for _, e := range []*fdengine.Engine{w.Engine, w.second} {
			if e != nil && w.shutdown(e, mercy) != nil {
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
		w.sound()
	}
	if !waitFor(callers, 3*time.Second+w.p.waits()) {
		w.violation("P1: callers hang after Close")
		w.hung = true
	}
	<-w.Done() // behind the last completion
	w.shuts.Wait()
}

func (w *world) end(c closing) {
	if c.shut {
		_ = w.shutdown(w.Engine, c.bound)
	} else {
		w.closeNow()
	}
}

func (w *world) closeNow() {
	before := w.now()
	_ = w.Close()
	if w.now() != before {
		w.violation("P10: Close took time")
	}
}

func (w *world) shutdown(e *fdengine.Engine, bound time.Duration) error {
	before := w.now()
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

// or is n, or def when n is 0.
func or[N int | time.Duration](n, def N) N {
	if n == 0 {
		return def
	}
	return n
}

// sample holds the gauges against the limits all the time.
func (w *world) sample(stop <-chan struct{}) {
	o := w.p.opt
	window, windowBytes := or(o.Window, 65536), or(o.WindowBytes, 64<<20)
	most, mostBytes := window+or(o.Queue, 65536), windowBytes+or(o.QueueBytes, 64<<20)
	silence := max(or(o.ReadTimeout, 5*time.Second), 3*or(o.WriteTimeout, 5*time.Second)) + 200*ms
	bad := false
	for n := 0; ; n++ {
		every := 500 * time.Microsecond
		if n > 400 {
			every = 50 * ms
		}
		if waitFor(stop, every) {
			return
		}
		s := w.Stats()
		total, bytes := s.QueueCommands+s.InFlightCommands, s.QueueBytes+s.InFlightBytes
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
		if o.ReadTimeout >= 0 && w.second == nil && s.InFlightCommands > 0 {
			w.mu.Lock()
			c := w.loan
			w.mu.Unlock()
			must(c == nil || c.silent() <= silence, "a silent connection is kept")
		}
	}
}

// call is one caller's life.
func (w *world) call(i int) {
	lanes := map[int]*lane{}
	for _, s := range w.p.callers[i] {
		if s.wait > 0 {
			time.Sleep(s.wait)
		}
		l := lanes[s.stream]
		if l == nil {
			l = &lane{name: fmt.Sprintf("caller %d, stream %d", i, s.stream)}
			if s.stream >= 0 {
				l.stream = w.Stream()
			}
			lanes[s.stream] = l
			w.mu.Lock()
			w.lanes = append(w.lanes, l)
			w.mu.Unlock()
		}
		w.step(s, l)
	}
}

func (w *world) step(s step, l *lane) {
	switch s.op {
	case "Do":
		w.do(w.prepare(s.cmds[0], s.op, s.ctx, l))
	case "Submit", "TrySubmit":
		w.submit(w.prepare(s.cmds[0], s.op, s.ctx, l))
	case "DoBatch":
		w.batch(s, l)
	case "Ping":
		ctx, cancel := w.context(s.ctx)
		defer cancel()
		w.mu.Lock()
		w.calls++
		w.mu.Unlock()
		_ = w.Ping(ctx)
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

// prepare makes the record of a call. Only its caller adds to a lane.
func (w *world) prepare(pl *plan, op string, ctx leave, l *lane) *record {
	r := &record{w: w, plan: pl, op: op, ctx: ctx, asked: w.now()}
	if l != nil {
		r.lane, r.epoch = l, l.epoch
		l.all = append(l.all, r)
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	w.calls++
	w.records = append(w.records, r)
	w.byToken[pl.token] = r
	return r
}

// context makes the context of a call for rs, which are told when it ends.
func (w *world) context(how leave, rs ...*record) (ctx context.Context, cancel func()) {
	end := func(at time.Duration) {
		w.mu.Lock()
		defer w.mu.Unlock()
		for _, r := range rs {
			if r.left == 0 {
				r.left = max(at, 1)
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
	leaves := func() { end(w.now()); stop() }
	switch how.how {
	case "gone before":
		leaves()
	case "after":
		t := time.AfterFunc(how.at, leaves)
		return ctx, func() { t.Stop(); stop() }
	default:
		for _, r := range rs {
			r.cancel = leaves
		}
	}
	return ctx, stop
}

func (w *world) do(r *record) error {
	ctx, cancel := w.context(r.ctx, r)
	defer cancel()
	cmd := newCommand(r)
	do := w.Do
	if r.lane != nil && r.lane.stream != nil {
		do = r.lane.stream.Do
	}
	err := do(ctx, cmd)
	of(cmd).release()
	w.tell(r, err)
	return err
}

func (w *world) submit(r *record) {
	ctx, cancel := w.context(r.ctx)
	defer cancel()
	cmd := newCommand(r)
	submit, try := w.Submit, w.TrySubmit
	if r.lane != nil && r.lane.stream != nil {
		submit, try = r.lane.stream.Submit, r.lane.stream.TrySubmit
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
		of(cmd).release()
		w.tell(r, err)
	}
}

func (w *world) batch(s step, l *lane) {
	rs, cmds, errs := make([]*record, len(s.cmds)), make([]fdengine.Command, len(s.cmds)), make([]error, len(s.cmds))
	for i, pl := range s.cmds {
		rs[i] = w.prepare(pl, "DoBatch", s.ctx, l)
		cmds[i] = newCommand(rs[i])
	}
	ctx, cancel := w.context(s.ctx, rs...)
	defer cancel()
	first := w.DoBatch(ctx, cmds, errs)
	var want error
	anySent := false
	for i, r := range rs {
		of(cmds[i]).release()
		w.tell(r, errs[i])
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
