package fdengine_test

import (
	"context"
	"errors"
	"runtime"

	"github.com/fdengine/fullduplex/fdengine"
	"github.com/fdengine/fullduplex/internal/testrig/scripted"
)

// This file gives the model's engine its optional hooks, and makes user code panic or call Goexit (P11).

// addHooks chooses the optional hooks, and those that crash. Gate and OnReply would keep lone callers
// from their path, and the connection of a lone caller is no user code.
func (g *generator) addHooks() {
	p := g.p
	p.onReply = !p.lone && g.IntN(2) == 0
	p.crashes = map[string]int{"OnPush": 3, "Reroute": 3, "Observer": 1}
	if g.crash == 0 {
		return
	}

	hooks := []string{"Protocol", "Next", "Verdict", "Ping", "Remove", "Reroute"}
	if !p.lone {
		hooks = append(hooks, "OnReply", "OnPush", "Read", "Write")
	}
	for range 3 {
		hook := pick(g, hooks...)
		p.crashes[hook] = int(100 * g.crash)
		p.onReply = p.onReply || hook == "OnReply"
	}
}

// crashKind is how user code fails.
type crashKind uint8

const (
	noCrash crashKind = iota
	byPanic
	byGoexit
)

// injectedPanic is the value of the model's panics. It names the hook.
type injectedPanic string

// drawCrash decides whether this call of hook crashes.
func (w *world) drawCrash(hook string) crashKind {
	percent := w.p.crashes[hook]
	if percent == 0 || w.faultsOff.Load() {
		return noCrash
	}

	w.mu.Lock()
	defer w.mu.Unlock()
	if w.rng.IntN(100) >= percent {
		return noCrash
	}
	return byPanic + crashKind(w.rng.IntN(2))
}

// crash panics or calls Goexit, as how says, and counts that. It always panics if the binding has
// promised not to call Goexit.
func (w *world) crash(how crashKind, site string) {
	if how == noCrash {
		return
	}

	w.crashes.Add(1)
	if how == byGoexit && !w.p.opt.AllowCallerIO {
		runtime.Goexit()
	}
	panic(injectedPanic(site))
}

// maybeCrash may crash in a hook whose failure does not affect the connection.
func (w *world) maybeCrash(hook string) { w.crash(w.drawCrash(hook), hook) }

// maybeCrashConn may crash in a hook whose failure makes the connection unsafe to reuse.
func (w *world) maybeCrashConn(hook string) {
	how := w.drawCrash(hook)
	if how != noCrash && w.p.lone { // a lone caller may run the protocol of this module's clients
		how = byPanic
	}

	if how != noCrash {
		w.poison()
		w.crash(how, hook)
	}
}

func (w *world) onPush([]byte) {
	how := w.drawCrash("OnPush")
	if how == byGoexit {
		w.poison()
	}
	w.crash(how, "OnPush")
}

func (w *world) ping() fdengine.Command {
	w.maybeCrash("Ping")
	return scripted.Ping()
}

var errVeto = errors.New("vetoed")

func (w *world) gate(_ context.Context, cmd fdengine.Command) error {
	c, planned := cmd.(interface{ self() *command })
	if !planned { // a caller's Ping
		return nil
	}

	switch c.self().r.plan.encode {
	case "is vetoed":
		return errVeto
	case "panics in Gate":
		w.crash(byPanic, "Gate")
	}
	return nil
}

// onReply counts the replies to each command, and checks that request is exactly one command.
func (w *world) onReply(request []byte) {
	log, truncated, _ := parseSent(request)
	if truncated || len(log) > 1 {
		w.violation("P2: OnReply got %.100q", request)
	}

	w.mu.Lock()
	for _, s := range log {
		w.byToken[s.token].shown++
	}
	w.mu.Unlock()

	w.maybeCrashConn("OnReply")
}

// checkOnReply checks that OnReply saw each reply to r once, even if the caller had canceled. A
// connection that was given up for a fault may have had replies that the engine did not get to.
func (v *evidence) checkOnReply(r *record) {
	least := 0
	most := 0
	for _, x := range v.trips[r.plan.token] {
		if x.answered {
			most++
		}
		if x.answered && !x.conn.mayEnd {
			least++
		}
	}

	if r.shown < max(least, r.decodes) || r.shown > most {
		v.fail("P2: OnReply saw %s %d times, for %d to %d replies", r.plan.token, r.shown, least, most)
	}
}

// checkSample checks that the Observer was told the same outcome of r as its caller. The sample also
// gives the time at which a command of a batch was settled.
func (v *evidence) checkSample(r *record) {
	tok := r.plan.token
	if len(r.samples) > 1 {
		v.fail("P1: the Observer has %d samples of %s", len(r.samples), tok)
	}

	limit := r.timeLimit()
	for _, s := range r.samples {
		early := errors.Is(s.Err, fdengine.ErrTimeout) && s.Took < limit-1
		late := limit > 0 && s.Took > limit+15*ms
		switch {
		case s.Fate != fdengine.FateOf(r.err) || (s.Err == nil) != (r.err == nil):
			v.fail("P3: the sample of %s is %+v, its outcome %v", tok, s, r.err)
		case early || late || s.Took > r.settledAt-r.submittedAt:
			v.fail("P9: %s has the limit %v and took %v: %v", tok, limit, s.Took, s.Err)
		}
	}
}
