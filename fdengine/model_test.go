package fdengine_test

import (
	"flag"
	"fmt"
	"regexp"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/fdengine/fullduplex/carry"
	"github.com/fdengine/fullduplex/fdengine"
	"github.com/fdengine/fullduplex/internal/memnet"
	"github.com/fdengine/fullduplex/internal/scripted"
)

var (
	modelSeed     = flag.Uint64("model.seed", 0, "run the one program of this seed; 0 = many")
	modelFirst    = flag.Uint64("model.first", 1, "the first seed of many")
	modelPrograms = flag.Int("model.programs", 300, "how many programs to run")
	modelRepeat   = flag.Int("model.repeat", 1, "how often to run each program")
	modelPatience = flag.Duration("model.patience", 2*time.Minute, "of real time, for one program")
	modelFailures = flag.Int("model.failures", 3, "stop after that many")
	modelShrink   = flag.Duration("model.shrink", 0, "spend that long on making a failing program smaller")
)

// TestModel runs random programs and holds what a recording network, a counting server and the
// callers saw against the promises P1 to P11. A failure prints its seed; -model.seed runs it again.
func TestModel(t *testing.T) {
	first, last := *modelFirst, *modelFirst+uint64(*modelPrograms)
	if *modelSeed != 0 {
		first, last = *modelSeed, *modelSeed+1
	}
	failed := 0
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
}

// TestModelCutsAtEveryByte checks the promises for a pipeline of commands with two requests each,
// wherever its write is cut.
func TestModelCutsAtEveryByte(t *testing.T) {
	const handshake, pipeline = 14, 200 // bytes
	for _, class := range []carry.Class{carry.NoRetry, carry.Replay} {
		for at := int64(handshake); at <= handshake+pipeline; at++ {
			p := &program{heal: true, fenced: at%2 == 0, callers: [][]step{{{op: "DoBatch", stream: -1, cmds: []*plan{
				{token: "c1", class: class, front: "ECHO"},
				{token: "c2", class: class, front: "ECHO", declares: true},
				{token: "c3", class: class, front: "ASKING"},
				{token: "c4", class: class, front: "ASKING", declares: true},
			}}}}}
			p.dials = []dialFault{{name: fmt.Sprint("cut at ", at), arm: func(c, _ *memnet.Conn) { c.Out().CutAt(at, memnet.Cut{}) }}}
			if bad, details := execute(t, p); len(bad) > 0 {
				t.Fatalf("%v, cut at %d:\n%s\n%s", class, at, strings.Join(bad, "\n"), details)
			}
		}
	}
}

// execute runs p in a bubble and says which promises it broke.
func execute(t *testing.T, p *program) (bad []string, details string) {
	// Real time, outside the bubble: a program that goes round in circles never gets there in fake time.
	spinning := time.AfterFunc(*modelPatience, func() {
		panic(fmt.Sprintf("program %d does not end:\n%s", p.seed, p.dump()))
	})
	defer spinning.Stop()
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(p)
		w.run()
		if bad = w.judge(); len(bad) > 0 {
			details = w.explain(bad)
		}
		if w.hung { // the bubble cannot end
			panic(fmt.Sprintf("program %d:\n%s\n%s\n%s", p.seed, strings.Join(bad, "\n"), p.dump(), details))
		}
	})
	return bad, details
}

// shrink leaves out one part of p after the other for as long as the rest still breaks the same
// promise in one of a few runs.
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
				if still = slices.ContainsFunc(b, func(s string) bool { return strings.HasPrefix(s, kind+":") }); still {
					p, bad, details, changed = q, b, d, true
				}
			}
			if !still {
				delete(off, part)
			}
		}
	}
	return p, bad, details
}

// A program is everything that one run of the model does, made from a seed: what callers ask for,
// what the server, the network, the leaser and the commands themselves do wrong, and how it ends.
// What is random in a run of a program is only the interleaving of goroutines.
type program struct {
	seed     uint64
	opt      fdengine.Options // numbers and times only
	observed bool             // has an Observer
	engines  int              // that a Rerouter can name: 0 = there is none, 1 = the one that asks, 2 = the other one
	callers  [][]step
	dials    []dialFault // by number; later dials are sound
	events   []event
	leases   map[int]string // the fault of the n-th Lease
	putFail  map[int]bool   // the n-th Put panics
	closing  []closing
	fenced   bool // a dial ends what older connections still had to do
	surplus  bool // some answers come twice: replies may then belong to others
	loose    bool // some completions block, and others are told late for that
	heal     bool // ends with everything sound, one more command, and a Shutdown that has time
}

// step is one call of a caller.
type step struct {
	op     string
	stream int           // through the caller's stream of that number; -1 = through the engine
	wait   time.Duration // before the call
	ctx    leave
	cmds   []*plan
}

// leave is how the context of a call ends.
type leave struct {
	how string
	at  time.Duration
}

// plan is one command. The words are "" where nothing is special.
type plan struct {
	token    string
	declares bool // it is a Preambler
	class    carry.Class
	budget   int // as in Spec
	fast     bool
	opaque   bool
	front    string // another request before its own
	timeout  time.Duration
	size     int
	encode   string
	decode   string
	judge    string
	times    int // of "again"
	done     string
	child    *plan // sent by the completion
	acts     []act // of the server, by attempt; later ones are sound
}

// act is what the server does with one attempt.
type act struct {
	scripted.Action
	name string
	big  int // length of the answer, padded
}

// dialFault is what is wrong with one connection from the start.
type dialFault struct {
	name string
	err  error
	arm  func(client, server *memnet.Conn)
}

// event is something that happens to the world at a time.
type event struct {
	at   time.Duration
	name string
	do   func(w *world)
}

// closing is one end of the engine: at after the start, or, at < 0, when all callers are done.
type closing struct {
	at    time.Duration
	shut  bool // Shutdown, else Close
	bound time.Duration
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

// without takes out the named parts and returns the names of those that are left. Shrinking a
// program is taking out whatever it fails without.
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
		for what, word := range map[string]*string{"front": &pl.front, "decode": &pl.decode, "judge": &pl.judge, "done": &pl.done} {
			if gone(*word != "" && pl.child == nil, "%s of %s", what, pl.token) {
				*word = ""
			}
		}
	})
	slices.Sort(parts)
	return parts
}

var unset = regexp.MustCompile(`\w+:(?:0|0s|0x\w+|false|\[\]|map\[\]|<nil>|)([ }])`)

// dump is the program for a human: what is not zero, times in nanoseconds where they are not
// options.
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
