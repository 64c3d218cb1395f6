package fdengine_test

import (
	"fmt"
	"math/rand/v2"
	"os"
	"slices"
	"syscall"
	"time"

	"github.com/fdengine/fullduplex/carry"
	"github.com/fdengine/fullduplex/internal/testrig/memnet"
	"github.com/fdengine/fullduplex/internal/testrig/scripted"
)

const ms = time.Millisecond

// generator builds a random program. The fault probabilities are drawn once per program, so some
// programs are dominated by one kind of fault and others mix several.
type generator struct {
	*rand.Rand
	p *program

	// Probabilities of each kind of fault, per command, connection or call.
	server, net, cancel, timeout, slow, decode, encode, judge, done, atomic, bound, crash float64
	// subsets holds the choices that favor makes at each site. It is nil without a profile.
	subsets map[string][]int
	// refuse enables refusals, and prefix enables commands of several requests.
	refuse, prefix bool
	ids            int
}

func generate(seed uint64) *program {
	g := &generator{Rand: rand.New(rand.NewPCG(seed, 0x5eed)), p: &program{seed: seed}}
	g.chooseRates()
	p := g.p
	p.gated = seed%3 != 0 && g.IntN(2) == 0
	if g.atomic > 0 {
		p.notAtomic = g.Uint64()
	}
	p.surplus = g.IntN(16) == 0
	p.heal = g.IntN(2) == 0
	p.observed = g.IntN(2) == 0
	g.refuse, g.prefix = !p.surplus && g.IntN(3) > 0, g.IntN(3) == 0
	if g.refuse {
		p.engines = pick(g, 0, 0, 0, 1, 2)
	}
	// Fencing closes all older connections on each dial, which would break a second engine's.
	p.fenced = p.engines < 2 && g.IntN(4) > 0
	g.options()
	for range 1 + g.IntN(6) {
		p.callers = append(p.callers, g.caller())
	}
	for range 1 + g.IntN(6) {
		p.dials = append(p.dials, g.dial())
	}
	if g.IntN(8) == 0 {
		p.dialTime = g.span(20*ms, 900*ms) // often more than MaxOutage
	}
	g.faults()
	for range pick(g, 1, 1, 2, 4) {
		if !p.heal {
			p.closing = append(p.closing, closing{
				at:       pick(g, -1, g.span(0, 20*ms), g.span(0, 300*ms)),
				graceful: g.IntN(2) == 0,
				bound:    pick(g, 0, g.span(0, 30*ms), 2*time.Second),
			})
		}
	}
	if seed%3 == 0 {
		g.addLoneCaller()
	}
	if seed%4 == 0 {
		g.addWakeUps()
	}
	if g.IntN(4) == 0 {
		g.addPool()
	}
	if g.IntN(8) == 0 {
		g.addIdleRelease()
	}
	g.addHooks()
	return p
}

func (g *generator) hit(chance float64) bool { return g.Float64() < chance }

func (g *generator) span(low, high time.Duration) time.Duration {
	return low + time.Duration(g.Int64N(int64(high-low)+1))
}

func pick[T any](g *generator, of ...T) T { return of[g.IntN(len(of))] }

func (g *generator) options() {
	o := &g.p.opt
	o.Window = pick(g, 0, 0, 1, 2, 1+g.IntN(8), 64, 128, 200)
	o.Queue = pick(g, 0, 0, 1, 1+g.IntN(8), 32)
	o.WindowBytes = pick(g, 0, 0, 0, 60, 500, 4096, 64<<10)
	o.QueueBytes = pick(g, 0, 0, 0, 200, 4096, 64<<10)
	o.ReadTimeout = pick(g, 20*ms, 50*ms, 200*ms, 0, -1)
	o.WriteTimeout = pick(g, 20*ms, 50*ms, 200*ms, 0)
	o.PingEvery = pick(g, 0, -1, 15*ms, 100*ms)
	o.Budget = pick(g, 0, 1, 2, -1)
	o.BackoffMin, o.BackoffMax = pick(g, ms, 5*ms, 0), pick(g, 10*ms, 40*ms, 0)
	o.MaxOutage = pick(g, 0, 100*ms, 500*ms, -1)
	o.MaxHold = pick(g, 0, 0, 0, 0, 0, 0, time.Second, time.Second)
	o.MaxReply = pick(g, 0, 0, 0, 0, 0, 2048)
	o.MaxRequest = pick(g, 0, 0, 0, 0, 0, 0, 0, 8192)
}

func (g *generator) caller() (steps []step) {
	streams, streamChance := g.IntN(3), g.Float64()
	eager := streams > 0 && g.IntN(3) == 0 // pipeline many commands on one stream
	for range 1 + g.IntN(16) {
		s := step{stream: -1, op: favor(g, "op", "Do", "Do", "Do", "Do", "Submit", "Submit", "Submit", "Submit", "TrySubmit", "DoBatch", "DoBatch", "Ping", "pause", "Flush", "Reset")}
		switch {
		case eager && g.IntN(4) > 0:
			s.op, s.stream = pick(g, "Submit", "Submit", "TrySubmit", "Do"), 0
		case streams > 0 && g.hit(streamChance) && s.op != "DoBatch":
			s.stream = g.IntN(streams)
		case s.op == "Flush" || s.op == "Reset":
			s.op = "Submit"
		}
		if g.IntN(4) == 0 {
			s.wait = g.span(0, 10*ms)
		}
		if g.hit(g.cancel) {
			s.ctx = ctxPlan{g.cancellation(), pick(g, 0, g.span(0, ms), g.span(0, 40*ms))}
		} else if s.op == "Submit" && g.hit(g.timeout) {
			s.ctx = ctxPlan{"deadline", g.span(0, 80*ms)}
		}
		switch s.op {
		case "Do", "Submit", "TrySubmit":
			s.cmds = []*plan{g.plan(true)}
			if eager && g.refuse && s.stream == 0 && g.IntN(6) == 0 {
				s.cmds[0].acts = []act{g.refusal()}
			}
		case "DoBatch":
			s.cmds, s.uniform = g.batch()
		case "pause":
			s.wait = g.span(10*ms, 200*ms)
			if g.p.opt.MaxHold > 0 && g.IntN(4) == 0 {
				s.wait = time.Second
			}
		}
		if s.op != "Do" && s.op != "DoBatch" && (s.ctx.how == "on arrival" || s.ctx.how == "in its decoder") {
			s.ctx.how, s.withdraw = "after", true
		}
		steps = append(steps, s)
	}
	return steps
}

func (g *generator) cancellation() string {
	return favor(g, "cancel", "gone before", "after", "deadline", "on arrival", "in its decoder")
}

// batch returns the commands of a DoBatch. If they are uniform, most of them share the settings that
// let the engine send them as runs. In a mixed batch, some differ in one setting.
func (g *generator) batch() (cmds []*plan, uniform bool) {
	uniform = g.IntN(3) > 0
	mixed := g.IntN(2) == 0
	n := 1 + g.IntN(12)
	if uniform && g.IntN(40) == 0 {
		n = 100 + g.IntN(150) // fills a Window that allows short runs
	}
	for i := range n {
		pl := g.plan(false)
		if i == 0 && uniform && g.hit(g.server) { // so that runs are split before their deadline
			pl.timeout = g.span(10*ms, 60*ms)
		}
		cmds = append(cmds, pl)
		if uniform {
			pl.shareSettings(cmds[0])
		}
		if uniform && mixed && i > 0 && i < 12 {
			g.varySetting(pl)
		}
		if uniform && g.IntN(8) > 0 {
			pl.leading = ""
			pl.declares = false
			pl.judge = ""
			pl.size = pl.size % 2000
		}
		if i >= 12 && g.IntN(30) > 0 { // so that a long batch ends in time
			pl.acts = nil
			pl.decode = ""
			pl.judge = ""
			pl.size = pl.size % 20
		}
	}
	return cmds, uniform
}

// shareSettings gives pl the settings of other that all commands of a run have in common.
func (pl *plan) shareSettings(other *plan) {
	pl.budget = other.budget
	pl.failFast = other.failFast
	pl.timeout = other.timeout
}

// varySetting may change one of the settings that shareSettings sets.
func (g *generator) varySetting(pl *plan) {
	switch g.IntN(8) {
	case 0:
		pl.budget = pick(g, -1, 1, 3)
	case 1:
		pl.failFast = !pl.failFast
	case 2, 3:
		pl.timeout = pick(g, 0, g.span(ms, 60*ms))
	}
}

func (g *generator) plan(parent bool) *plan {
	g.ids++
	pl := &plan{token: fmt.Sprintf("c%d", g.ids), class: pick(g, carry.NoRetry, carry.Replay, carry.Replay)}
	pl.budget = pick(g, 0, 0, 1, 2, 3, -1)
	pl.failFast, pl.opaque = g.IntN(12) == 0, g.IntN(12) == 0
	if g.prefix && g.IntN(3) == 0 {
		pl.leading, pl.declares = pick(g, "ASKING", "ECHO", "ECHO"), g.IntN(2) == 0
	}
	pl.atomic, pl.bound = g.hit(g.atomic), g.hit(g.bound)
	pl.staleBy = pick(g, 0, 0, 0, 1)
	if g.hit(g.timeout) {
		pl.timeout = pick(g, ms, g.span(ms, 50*ms))
	}
	pl.size = g.IntN(60)
	if n := g.IntN(20); n == 0 {
		pl.size = 16<<10 + g.IntN(24<<10)
	} else if n < 4 {
		pl.size = 100 + g.IntN(4000)
	}
	if g.hit(g.encode) {
		pl.encode = pick(g, "fails", "panics", "panics in Spec")
		if g.p.gated && g.IntN(2) == 0 {
			pl.encode = pick(g, "is vetoed", "panics in Gate")
		}
	}
	if g.hit(g.decode) {
		pl.decode = pick(g, "fails", "panics", "exits")
	}
	if g.hit(g.judge) && !g.p.surplus {
		pl.judge, pl.times = favor(g, "judge", "delivers", "again", "retires", "cuts", "panics", "exits"), 1+g.IntN(3)
	}
	if parent && g.hit(g.done) {
		pl.done = favor(g, "done", "panics", "exits", "submits", "submits", "does", "blocks")
		if !g.p.heal && g.IntN(8) == 0 {
			pl.done = pick(g, "closes", "shuts down")
		}
		if pl.done == "submits" || pl.done == "does" {
			pl.child = g.plan(g.IntN(2) == 0)
		}
		g.p.slowCompletions = g.p.slowCompletions || pl.done == "does" || pl.done == "blocks"
	}
	switch {
	case g.hit(max(g.slow, g.timeout) / 2):
		pl.acts = []act{delayed(g.span(0, 40*ms))}
	case !g.hit(g.server):
	case g.refuse && g.IntN(4) == 0:
		a := g.refusal()
		for range 1 + g.IntN(12) {
			pl.acts = append(pl.acts, a)
		}
	default:
		for range pick(g, 1, 1, 1, 2, 3, 6) {
			pl.acts = append(pl.acts, g.act())
		}
	}
	return pl
}

func delayed(d time.Duration) act { return act{Action: scripted.Delay(d), name: "delay"} }

// act returns a random server action for one attempt of a command.
func (g *generator) act() act {
	named := func(name string, a scripted.Action) act { return act{Action: a, name: name} }
	reset := g.IntN(2) == 0
	late := g.span(ms, 40*ms)
	news := scripted.PushFrame("news", "of", "old")
	all := []act{
		named("drop before", scripted.Action{DropBefore: true, Reset: reset}),
		named("drop after", scripted.Action{DropAfter: true, Reset: reset}),
		delayed(2 * late),
		named("late drop before", scripted.Action{Delay: late, DropBefore: true, Reset: reset}),
		named("late drop after", scripted.Action{Delay: late, DropAfter: true, Reset: reset}),
		named("stall", scripted.Stall()),
		named("mute", scripted.Mute()),
		named("half reply", scripted.HalfReply()),
		named("push before", scripted.Action{PushBefore: news}),
		named("push after", scripted.Action{PushAfter: news}),
		named("close after", scripted.Action{Close: true}),
		{name: "big answer", big: pick(g, 100, 1500, 5000, 70000)},
	}
	if g.p.surplus {
		all = append(all, named("surplus", scripted.Surplus("+extra\r\n")))
	}
	if !g.p.surplus {
		last := act{Action: scripted.Action{Delay: pick(g, 0, late), Close: true}, name: "last reply", last: true}
		all = append(all, last, last)
	}
	if g.refuse {
		all = append(all, g.refusal(), g.refusal(), g.refusal(), g.refusal())
	}
	return favor(g, "act", all...)
}

func (g *generator) refusal() act {
	line := favor(g, "refusal", "LOADING soon", "TRYAGAIN retry=7", "BUSY", "READONLY no", "ERR no", "MOVED 1 there:1", "ASK 1 there:1")
	if g.IntN(6) == 0 {
		return act{Action: scripted.Action{Refuse: line, Close: true}, name: "last " + line, last: true}
	}
	if g.IntN(2) == 0 {
		return act{Action: scripted.Refuse(line), name: line}
	}
	return act{Action: scripted.Action{Refuse: line, Delay: g.span(ms, 20*ms)}, name: "late " + line}
}

// dial returns the faults of one connection: none, one, or two combined.
func (g *generator) dial() dialFault {
	if !g.hit(g.net * 1.5) {
		return dialFault{}
	}
	d := g.dialOnce()
	if d.err != nil || g.IntN(3) > 0 {
		return d
	}
	if more := g.dialOnce(); more.err == nil {
		one, two := d.arm, more.arm
		d.name += " and " + more.name
		d.arm = func(c, s *memnet.Conn) { one(c, s); two(c, s) }
	}
	return d
}

func (g *generator) dialOnce() dialFault {
	// The handshake writes 14 bytes and reads 7. A command is about 30 bytes or more.
	at := int64(pick(g, g.IntN(30), 14+g.IntN(200), 14+g.IntN(3000), 14+g.IntN(60000)))
	cut := memnet.Cut{Reset: g.IntN(2) == 0, Drop: g.IntN(2) == 0}
	side, lane := "out", (*memnet.Conn).Out
	if g.IntN(3) == 0 {
		side, lane = "in", (*memnet.Conn).In
	}
	on := func(f func(l *memnet.Lane), name string, args ...any) dialFault {
		return dialFault{name: fmt.Sprintf(side+": "+name, args...), arm: func(c, _ *memnet.Conn) { f(lane(c)) }}
	}
	switch g.favorIndex("dial", 12) {
	case 0:
		return dialFault{name: "refused", err: os.NewSyscallError("connect", syscall.ECONNREFUSED)}
	case 1:
		return dialFault{name: "black hole", err: memnet.ErrBlackHole}
	case 2, 3, 4, 5:
		return on(func(l *memnet.Lane) { l.CutAt(at, cut) }, "cut at %d %+v", at, cut)
	case 6:
		side, lane = "out", (*memnet.Conn).Out
		n := 14 + g.IntN(100)
		return on(func(l *memnet.Lane) { l.ShortWrites(n, syscall.ECONNRESET) }, "writes fail after %d bytes", n)
	case 7:
		return on(func(l *memnet.Lane) { l.SwallowAt(at) }, "black hole from %d", at)
	case 8:
		return on(func(l *memnet.Lane) { l.StallAt(at) }, "stall at %d", at)
	case 9:
		d := g.span(ms, 30*ms)
		return on(func(l *memnet.Lane) { l.Delay(d) }, "delay %v", d)
	case 10:
		if d := g.span(10*time.Microsecond, ms); g.IntN(3) == 0 {
			return on(func(l *memnet.Lane) { l.Drip(d) }, "drip %v", d)
		}
		n := pick(g, -1, 1+g.IntN(20), 1+g.IntN(300))
		return on(func(l *memnet.Lane) { l.SetBuffer(n) }, "buffer %d", n)
	default:
		return dialFault{name: "inexact", arm: func(c, _ *memnet.Conn) { c.SetExactWrite(false) }}
	}
}

// faults adds leaser faults and timed server events to the program.
func (g *generator) faults() {
	p := g.p
	p.leases, p.putFail = map[int]string{}, map[int]bool{}
	for n := 1; n <= 4; n++ {
		if g.hit(g.net / 3) {
			p.leases[n] = pick(g, "fails", "panics", "exits", "fails for good", "returns nothing")
		}
		if g.hit(g.net / 4) {
			p.putFail[n] = true
		}
	}
	at := time.Duration(0)
	add := func(name string, do func(w *world)) { p.events = append(p.events, event{at, name, do}) }
	pair := func(name string, set func(w *world, on bool)) {
		add(name, func(w *world) { set(w, true) })
		at += g.span(ms, 150*ms)
		add(name+" ends", func(w *world) { set(w, false) })
	}
	for range 4 {
		if !g.hit(g.net) {
			continue
		}
		at = g.span(0, 200*ms)
		switch g.favorIndex("event", 10) {
		case 0, 1:
			add("handoff mark", (*world).markHandoff)
		case 2:
			add("reset", func(w *world) { w.server.ResetConns() })
		case 3:
			add("server closes", func(w *world) { w.server.CloseConns() })
		case 4:
			pair("freeze reads", func(w *world, on bool) { w.server.FreezeReads(on) })
		case 5:
			pair("freeze execution", func(w *world, on bool) { w.server.FreezeExec(on) })
		case 6:
			pair("freeze replies", func(w *world, on bool) { w.server.FreezeReplies(on) })
		case 7:
			pair("refuse connections", func(w *world, on bool) { w.server.RefuseConns(on) })
		case 8:
			add("push", (*world).push)
		case 9:
			if g.refuse && !g.prefix && p.engines == 0 {
				line := pick(g, "LOADING all", "READONLY all")
				pair(line, func(w *world, on bool) { w.refuseAll(line, on) })
			}
		}
	}
	slices.SortStableFunc(p.events, func(a, b event) int { return int(a.at - b.at) })
}
