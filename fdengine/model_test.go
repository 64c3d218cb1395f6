package fdengine_test

import (
	"flag"
	"fmt"
	"regexp"
	"runtime"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/fdengine/fullduplex/carry"
	"github.com/fdengine/fullduplex/fdengine"
	"github.com/fdengine/fullduplex/internal/enginehook"
	"github.com/fdengine/fullduplex/internal/testrig/memnet"
	"github.com/fdengine/fullduplex/internal/testrig/scripted"
)

var (
	modelSeed     = flag.Uint64("model.seed", 0, "run only the program with this seed; 0 = many")
	modelFirst    = flag.Uint64("model.first", 1, "the first seed of many")
	modelPrograms = flag.Int("model.programs", 100, "how many programs to run")
	modelRepeat   = flag.Int("model.repeat", 1, "how often to run each program")
	modelPatience = flag.Duration("model.patience", 2*time.Minute, "real-time limit for one program")
	modelFailures = flag.Int("model.failures", 3, "stop after this many failing programs")
	modelShrink   = flag.Duration("model.shrink", 0, "time to spend shrinking a failing program")
)

// TestModel runs random programs and checks the recorded network traffic, server executions and
// outcomes against the guarantees P1 to P11 of docs/ENGINE.md. A failure prints its seed, which
// -model.seed runs again.
func TestModel(t *testing.T) {
	if *modelSeed != 0 {
		runPrograms(t, *modelSeed, *modelSeed+1)
	} else {
		runPrograms(t, *modelFirst, *modelFirst+uint64(*modelPrograms))
	}
}

// TestModelRunsMorePrograms continues behind the default programs of TestModel.
func TestModelRunsMorePrograms(t *testing.T) {
	if testing.Short() {
		t.Skip("takes seconds")
	}
	runPrograms(t, 101, 701)
}

// runPrograms checks the programs from the seed first up to, but without, last.
func runPrograms(t *testing.T, first, last uint64) {
	failed, loneBefore := 0, modelLoneCalls
	wakeUpsBefore := modelWakeUps
	for seed := first; seed < last && failed < *modelFailures; seed++ {
		for range *modelRepeat {
			p := generate(seed)
			bad, details := execute(t, p)
			if len(bad) == 0 {
				continue
			}
			failed++
			if *modelShrink > 0 {
				p, bad, details = shrink(t, p, bad, details)
			}
			t.Errorf("program %d breaks a promise:\n%s\n\n%s\n%s", seed, strings.Join(bad, "\n"), p.dump(), details)
			break
		}
	}
	// The usual count is about four times this minimum. Windows cannot inspect a socket.
	lone := modelLoneCalls - loneBefore
	t.Logf("%d commands were sent by lone callers", lone)
	if last-first >= 100 && runtime.GOOS != "windows" && lone < last-first {
		t.Errorf("only %d commands of %d programs were sent by lone callers", lone, last-first)
	}
	wakeUps := modelWakeUps - wakeUpsBefore
	t.Logf("%d wake-ups were sent", wakeUps)
	if last-first >= 100 && wakeUps == 0 {
		t.Error("no program has sent a wake-up")
	}
}

// modelLoneCalls counts the commands that lone callers have written themselves, over all programs.
var modelLoneCalls uint64

// TestModelCutsAtEveryByte checks the engine's guarantees for a pipeline of commands with two
// requests each, cutting the connection at every byte offset.
func TestModelCutsAtEveryByte(t *testing.T) {
	const handshake, pipeline = 14, 200 // bytes
	for _, class := range []carry.Class{carry.NoRetry, carry.Replay} {
		for at := int64(handshake); at <= handshake+pipeline; at++ {
			p := &program{heal: true, fenced: at%2 == 0, callers: [][]step{{{op: "DoBatch", stream: -1, cmds: []*plan{
				{token: "c1", class: class, leading: "ECHO"},
				{token: "c2", class: class, leading: "ECHO", declares: true},
				{token: "c3", class: class, leading: "ASKING"},
				{token: "c4", class: class, leading: "ASKING", declares: true},
			}}}}}
			p.dials = []dialFault{{name: fmt.Sprint("cut at ", at), arm: func(c, _ *memnet.Conn) { c.Out().CutAt(at, memnet.Cut{}) }}}
			if bad, details := execute(t, p); len(bad) > 0 {
				t.Fatalf("%v, cut at %d:\n%s\n%s", class, at, strings.Join(bad, "\n"), details)
			}
		}
	}
}

// TestModelCutsARunAtEveryByte does the same for a run, in both directions. The last command kills each
// connection that it reaches, and so spends its budget.
func TestModelCutsARunAtEveryByte(t *testing.T) {
	for _, lane := range []func(*memnet.Conn) *memnet.Lane{(*memnet.Conn).Out, (*memnet.Conn).In} {
		for at := int64(14); at <= 200; at++ {
			var cmds []*plan
			for i := range 6 {
				cmds = append(cmds, &plan{token: fmt.Sprint("c", i), class: carry.Class((i + int(at)) % 2), budget: 1})
			}
			cmds[5].acts = []act{{Action: scripted.DropAfter()}, {Action: scripted.DropAfter()}, {Action: scripted.DropAfter()}}
			p := &program{heal: true, fenced: true, observed: true, callers: [][]step{{{op: "DoBatch", stream: -1, cmds: cmds}}}}
			p.dials = []dialFault{{name: fmt.Sprint("cut at ", at), arm: func(c, _ *memnet.Conn) { lane(c).CutAt(at, memnet.Cut{}) }}}
			if bad, details := execute(t, p); len(bad) > 0 {
				t.Fatalf("cut at %d:\n%s\n%s", at, strings.Join(bad, "\n"), details)
			}
		}
	}
}

// The last attempt of c1 is a write that fails before its first byte, on a connection that cannot
// report that. The attempt counts, although it leaves no trace on the wire.
func TestModelLastAttemptFailsInAnInexactWrite(t *testing.T) {
	p := &program{heal: true, fenced: true, callers: [][]step{{{op: "DoBatch", stream: -1, cmds: []*plan{
		{token: "c1", class: carry.Replay, budget: 1, acts: []act{{Action: scripted.DropAfter()}}},
		{token: "c2", class: carry.Replay, budget: 1},
	}}}}}
	p.dials = []dialFault{{}, {name: "inexact and cut after the handshake", arm: func(c, _ *memnet.Conn) {
		c.SetExactWrite(false)
		c.In().CutAt(int64(handshakeReply), memnet.Cut{Reset: true})
	}}}
	if bad, details := execute(t, p); len(bad) > 0 {
		t.Fatalf("%s\n%s", strings.Join(bad, "\n"), details)
	}
}

// The write of c2 makes steady progress, but returns only after the model has sampled it. The idle
// time before that write is no silence of the server, because no reply was due.
func TestModelSlowWriteFollowsIdleTime(t *testing.T) {
	p := &program{heal: true, fenced: true, opt: fdengine.Options{PingEvery: -1}, callers: [][]step{{
		{op: "Do", stream: -1, cmds: []*plan{{token: "c1"}}},
		{op: "Do", stream: -1, wait: 32 * time.Second, cmds: []*plan{{token: "c2", size: 200}}},
	}}}
	p.dials = []dialFault{{name: "buffer 13 and drip", arm: func(c, _ *memnet.Conn) {
		c.Out().SetBuffer(13)
		c.Out().Drip(ms)
	}}}

	if bad, details := execute(t, p); len(bad) > 0 {
		t.Fatalf("%s\n%s", strings.Join(bad, "\n"), details)
	}
}

// execute runs p in a synctest bubble. It returns the violated guarantees and details for
// debugging.
func execute(t *testing.T, p *program) (bad []string, details string) {
	// This timer uses real time, because a livelocked program never advances the bubble's clock.
	spinning := time.AfterFunc(*modelPatience, func() {
		panic(fmt.Sprintf("program %d does not end:\n%s", p.seed, p.dump()))
	})
	defer spinning.Stop()
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(p)
		w.run()
		modelLoneCalls += enginehook.LoneCalls(w.Engine)
		bad = w.check()
		if len(bad) > 0 {
			details = w.explain(bad)
		}
		if w.hung { // blocked callers would keep the bubble from exiting
			panic(fmt.Sprintf("program %d:\n%s\n%s\n%s", p.seed, strings.Join(bad, "\n"), p.dump(), details))
		}
	})
	return bad, details
}

// shrink minimizes the failing program p. It removes one part at a time, and keeps each removal if
// the program still violates the same guarantee in one of four runs.
func shrink(t *testing.T, p *program, bad []string, details string) (*program, []string, string) {
	until := time.Now().Add(*modelShrink)
	kind, _, _ := strings.Cut(bad[0], ":")
	off := map[string]bool{}
	for changed := true; changed; {
		changed = false
		for _, part := range generate(p.seed).without(off) {
			off[part] = true
			still := false
			for n := 0; n < 4 && !still && time.Now().Before(until); n++ {
				q := generate(p.seed)
				q.without(off)
				b, d := execute(t, q)
				still = slices.ContainsFunc(b, func(s string) bool { return strings.HasPrefix(s, kind+":") })
				if still {
					p = q
					bad = b
					details = d
					changed = true
				}
			}
			if !still {
				delete(off, part)
			}
		}
	}
	return p, bad, details
}

// A program describes one run of the model, generated from a seed: the callers' calls, the faults
// of the server, network, leaser and commands, and how the engine is closed. Only goroutine
// scheduling differs between runs of the same program.
type program struct {
	seed            uint64
	opt             fdengine.Options // limits and durations only; newWorld adds the hooks
	observed        bool             // the engine has an Observer
	engines         int              // redirects go to: 0 = no Rerouter, 1 = same engine, 2 = other
	callers         [][]step
	dials           []dialFault   // faults by dial number; later dials have none
	dialTime        time.Duration // how long every dial takes, even after the faults are cleared
	events          []event
	leases          map[int]string // the fault of the n-th Lease
	putFail         map[int]bool   // the n-th Put panics
	closing         []closing
	fenced          bool // each dial closes the server's older connections
	surplus         bool // the server sends extra replies, so replies may be mismatched
	slowCompletions bool // some completions block, which delays other completions
	lone            bool // the last caller is often alone; see generator.addLoneCaller
	wakeUps         bool // the protocol asks for wake-ups
	inexact         bool // no connection can resume a write, as with TLS
	heal            bool // finish by clearing all faults, running one command and calling Shutdown

	gated, onReply bool           // the engine has a Gate, an OnReply hook
	crashes        map[string]int // the percentage of the calls of each hook that crash
	notAtomic      uint64         // bit n%64 is set if connection n cannot run Atomic commands
	pooled         bool           // the connections come from a pool.Pool
	maxAge         time.Duration  // of that pool
	longDelay      time.Duration  // of one reply, which takes about IdleRelease
}

// step is one action of a simulated caller, such as a Do, a Flush or a pause.
type step struct {
	op     string
	stream int           // index of the caller's Stream to use; -1 = call the engine directly
	wait   time.Duration // sleep before the call
	ctx    ctxPlan
	cmds   []*plan
	// withdraw makes the next DecodeReply of any command withdraw the submitted one.
	withdraw bool
	// uniform gives the commands of a DoBatch one start time, as a client's pipeline does.
	uniform bool
	// pipeline sends a DoBatch as a client's pipeline. encoded makes it use attempt.Encoded.
	pipeline, encoded bool
}

// ctxPlan specifies how and when the context of a call is canceled. The zero value means never.
type ctxPlan struct {
	how string
	at  time.Duration
}

// plan describes one command and the faults injected into it. An empty string selects the normal
// behavior.
type plan struct {
	token    string
	own      bool // the engine treats the command as one of this module's own
	declares bool // the command implements Preambler
	class    carry.Class
	budget   int // Spec.Budget
	failFast bool
	opaque   bool
	atomic   bool
	bound    bool   // Spec.Conn is a connection that was leased before the submission
	staleBy  int    // how many leases came after that one
	leading  string // verb of an extra request before the main one: "ASKING" or "ECHO"
	timeout  time.Duration
	size     int    // bytes of padding in the request
	encode   string // fault in Gate, Spec or AppendRequest
	decode   string // fault in DecodeReply
	judge    string // behavior of the command's Verdict method
	times    int    // number of retries that Verdict requests if judge is "again"
	done     string // action of the completion
	child    *plan  // a command that the completion submits
	acts     []act  // server actions by attempt; later attempts are answered normally
}

// act is the server's action for one attempt of a command.
type act struct {
	scripted.Action
	name string
	big  int  // if positive, the reply is padded by this many bytes
	last bool // the reply says that it is the last one, and the server closes the connection
}

// dialFault is a fault injected into one dial: err fails the dial, and arm configures the new
// connection to misbehave.
type dialFault struct {
	name string
	err  error
	arm  func(client, server *memnet.Conn)
}

// event is an action, such as a connection reset, that runs at a fixed time after the run starts.
type event struct {
	at   time.Duration
	name string
	do   func(w *world)
}

// closing is a planned call of Close or Shutdown.
type closing struct {
	at       time.Duration // time since the start of the run; negative = after all callers finish
	graceful bool          // call Shutdown instead of Close
	bound    time.Duration // timeout of Shutdown
}

// each calls f for every plan, children included.
func (p *program) each(f func(*plan)) {
	for _, steps := range p.callers {
		for _, s := range steps {
			for _, pl := range s.cmds {
				for ; pl != nil; pl = pl.child {
					f(pl)
				}
			}
		}
	}
}

// without removes the parts of p that are named in off, such as callers, steps and faults. It
// returns the names of the remaining parts, which shrink tries to remove next.
func (p *program) without(off map[string]bool) (parts []string) {
	gone := func(there bool, format string, args ...any) bool {
		name := fmt.Sprintf(format, args...)
		if there && !off[name] {
			parts = append(parts, name)
		}
		return there && off[name]
	}
	for i := range p.callers {
		if gone(true, "caller %d", i) {
			p.callers[i] = nil
		}
		n := 0
		p.callers[i] = slices.DeleteFunc(p.callers[i], func(step) bool { n++; return gone(true, "step %d of caller %d", n, i) })
		for j := range p.callers[i] {
			s := &p.callers[i][j]
			s.cmds = slices.DeleteFunc(s.cmds, func(pl *plan) bool { return len(s.cmds) > 1 && gone(true, "%s", pl.token) })
		}
	}
	for i := range p.dials {
		if gone(p.dials[i].name != "", "dial %d", i) {
			p.dials[i] = dialFault{}
		}
	}
	for i := 1; i < 5; i++ {
		if gone(p.leases[i] != "", "lease %d", i) {
			delete(p.leases, i)
		}
		if gone(p.putFail[i], "put %d", i) {
			delete(p.putFail, i)
		}
	}
	n := 0
	p.events = slices.DeleteFunc(p.events, func(event) bool { n++; return gone(true, "event %d", n) })
	p.each(func(pl *plan) {
		for i := range pl.acts {
			if gone(pl.acts[i].name != "", "act %d on %s", i, pl.token) {
				pl.acts[i] = act{}
			}
		}
		for what, word := range map[string]*string{"front": &pl.leading, "decode": &pl.decode, "judge": &pl.judge, "done": &pl.done} {
			if gone(*word != "" && pl.child == nil, "%s of %s", what, pl.token) {
				*word = ""
			}
		}
	})
	slices.Sort(parts)
	return parts
}

var unset = regexp.MustCompile(`\w+:(?:0|0s|0x\w+|false|\[\]|map\[\]|<nil>|)([ }])`)

// dump formats the program for a failure report, omitting fields with zero values.
func (p *program) dump() string {
	var b strings.Builder
	line := func(indent string, v any) {
		text := unset.ReplaceAllString(unset.ReplaceAllString(fmt.Sprintf("%+v", v), "$1"), "$1")
		fmt.Fprintf(&b, "%s%s\n", indent, strings.Join(strings.Fields(text), " "))
	}
	world := *p
	world.callers = nil
	line("", world)
	line("  ", p.opt)
	for i, steps := range p.callers {
		fmt.Fprintf(&b, "  caller %d:\n", i)
		for _, s := range steps {
			cmds := s.cmds
			s.cmds = nil
			line("    ", s)
			for _, pl := range cmds {
				for ; pl != nil; pl = pl.child {
					line("      ", *pl)
				}
			}
		}
	}
	return b.String()
}
