package fdengine_test

import "time"

// A case that needs three things at once is rare if each is one of a dozen choices. So most programs
// have a profile: they leave out most kinds of fault and most choices, and repeat the rest often.

// chooseRates draws the probability of each kind of fault.
func (g *generator) chooseRates() {
	rates := []struct {
		of    *float64
		scale float64
	}{
		{&g.server, 1}, {&g.net, 1}, {&g.cancel, 1}, {&g.timeout, 1}, {&g.slow, 1},
		{&g.decode, 0.25}, {&g.encode, 0.25}, {&g.judge, 0.5}, {&g.done, 0.5}, {&g.atomic, 0.5}, {&g.bound, 1}, {&g.crash, 0.5},
	}

	if g.IntN(3) == 0 {
		for _, rate := range rates {
			*rate.of = rate.scale * pick(g, 0, 0, 0.05, 0.2, 0.5)
		}
		return
	}

	g.subsets = map[string][]int{}
	g.server = pick(g, 0, 0.1, 0.3)
	for range 1 + g.IntN(3) {
		rate := pick(g, rates...)
		*rate.of = rate.scale * pick(g, 0.3, 0.6)
	}
}

// favor is like pick, but a program with a profile uses only a few of the choices at each site.
func favor[T any](g *generator, site string, of ...T) T { return of[g.favorIndex(site, len(of))] }

// favorIndex returns a number below n, which must be the same in each call for site.
func (g *generator) favorIndex(site string, n int) int {
	if g.subsets == nil {
		return g.IntN(n)
	}

	if g.subsets[site] == nil {
		g.subsets[site] = g.Perm(n)[:1+g.IntN((n+1)/2)]
	}
	return pick(g, g.subsets[site]...)
}

// modelIdleRelease is the least IdleRelease that the engine accepts.
const modelIdleRelease = 30 * time.Second

// addIdleRelease turns IdleRelease on, and makes a few pauses or one command last about that long.
func (g *generator) addIdleRelease() {
	p := g.p
	p.opt.IdleRelease = modelIdleRelease
	p.opt.PingEvery = pick(g, -1, 0, 7*time.Second) // frequent pings would take most of the test's time
	long := func() time.Duration { return modelIdleRelease + pick(g, 0, g.span(-20*ms, 20*ms), 8*time.Second) }

	steps := pick(g, p.callers...)
	for range 1 + g.IntN(2) {
		steps[g.IntN(len(steps))].wait = long()
	}

	if cmds := pick(g, steps...).cmds; len(cmds) > 0 && g.IntN(2) == 0 {
		p.opt.ReadTimeout = pick(g, -1, time.Minute)
		p.longDelay = long()
		cmds[0].acts = []act{delayed(p.longDelay)}
	}
}
