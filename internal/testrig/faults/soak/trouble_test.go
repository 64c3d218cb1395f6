package soak

import (
	"fmt"
	"math/rand/v2"
	"time"

	"github.com/fdengine/fullduplex/internal/testrig/memnet"
	"github.com/fdengine/fullduplex/internal/testrig/relay"
)

// trouble is one choice of a round: what happens at which site, after how many more answers there.
type trouble struct {
	kind  string
	site  int
	after int           // answers of the site before it begins
	hold  time.Duration // how long it lasts
	n     int           // a size, where the kind has one
	way   relay.Direction
	side  relay.Side
}

func (t trouble) String() string {
	return fmt.Sprintf("{%s %s after=%d hold=%v n=%d way=%d side=%d}",
		t.kind, [...]string{"redis", "tube"}[t.site], t.after, t.hold, t.n, t.way, t.side)
}

// act is what a kind does; the rig is at rest before and after it, as far as troubles go.
type act func(r *rig, t trouble)

// kinds are what there is, in the order of the draw. A round of as many troubles has each of them once.
var kinds = []struct {
	name string
	do   act
}{
	{"kill", (*rig).kill},
	{"pause", (*rig).pause},
	{"cut", (*rig).cut},
	{"reset", (*rig).reset},
	{"half close", (*rig).halfClose},
	{"freeze", (*rig).freeze},
	{"black hole", (*rig).blackHole},
	{"late delivery", (*rig).late},
	{"late delivery after a reset", (*rig).lateAfterReset},
	{"drip", (*rig).drip},
	{"delay", (*rig).delay},
	{"cut at byte", (*rig).cutAt},
	{"cut handshakes", (*rig).cutHandshakes},
	{"refuse", (*rig).refuse},
	{"balancer", (*rig).balancer},
	{"kill in a freeze", (*rig).killInFreeze},
}

// choose draws the troubles of a round: each kind in turn from a random place, so that even a few rounds see all.
func choose(rng *rand.Rand, n int, timeout time.Duration) []trouble {
	out := make([]trouble, n)
	order := rng.Perm(len(kinds))
	for i := range out {
		out[i] = trouble{
			kind:  kinds[order[i%len(order)]].name,
			site:  rng.IntN(sites),
			after: 1 + rng.IntN(300),
			hold:  time.Duration(rng.Int64N(int64(2 * timeout))),
			n:     1 + rng.IntN(3000),
			way:   relay.Direction(1 + rng.IntN(3)),
			side:  relay.Side(1 + rng.IntN(3)),
		}
	}
	return out
}

func (t trouble) do(r *rig) {
	for _, k := range kinds {
		if k.name == t.kind {
			k.do(r, t)
			return
		}
	}
	panic("no such trouble: " + t.kind)
}

func (r *rig) kill(t trouble) {
	for _, s := range r.sites {
		s.kills++
		s.server.Kill9()
	}
	r.hold(t.hold)
	for _, s := range r.sites {
		s.server.Restart()
	}
}

func (r *rig) pause(t trouble) {
	for _, s := range r.sites {
		s.server.Stop()
	}
	r.hold(t.hold)
	for _, s := range r.sites {
		s.server.Cont()
	}
}

func (r *rig) cut(t trouble) { r.sites[t.site].proxy.Each((*relay.Link).Cut) }

// reset leaves the server with what it has of a client that is gone, when only the client is reset; that lasts as
// long as the trouble.
func (r *rig) reset(t trouble) {
	s := r.sites[t.site]
	links := s.proxy.Each(func(l *relay.Link) { l.Reset(t.side) })
	r.hold(t.hold)
	for _, l := range links {
		l.Cut()
	}
}

func (r *rig) halfClose(t trouble) {
	s := r.sites[t.site]
	links := s.proxy.Each(func(l *relay.Link) { l.HalfClose(t.way) })
	r.hold(t.hold)
	for _, l := range links {
		l.Cut()
	}
}

func (r *rig) freeze(t trouble) {
	links := r.sites[t.site].proxy.Each(func(l *relay.Link) { l.Freeze(t.way) })
	r.hold(t.hold)
	for _, l := range links {
		l.Thaw(relay.BothWays)
	}
}

// blackHole is freeze for connections to come as well, none of which is ever thawed.
func (r *rig) blackHole(t trouble) {
	s := r.sites[t.site]
	hole := func(l *relay.Link) { l.Freeze(relay.BothWays) }
	s.proxy.OnLink(hole)
	s.proxy.Each(hole)
	r.hold(t.hold)
	s.proxy.OnLink(nil)
	s.proxy.Each(func(l *relay.Link) { l.Reset(relay.BothSides) })
}

// late keeps requests back until the client has gone on with another connection, and delivers them then: at the redis,
// where old requests can be told from new ones by what they do to order and values, and at the site that was drawn.
func (r *rig) late(t trouble) {
	for site := range sites {
		if site != redisSite && site != t.site {
			continue
		}
		links := r.sites[site].proxy.Each(func(l *relay.Link) { l.Freeze(t.way | relay.Requests) })
		if len(links) == 0 {
			continue
		}
		r.answers(site, t.after)
		for _, l := range links {
			l.Thaw(relay.BothWays)
		}
	}
}

// lateAfterReset is late for a client that gets a reset from a middlebox, which still delivers its requests.
func (r *rig) lateAfterReset(t trouble) {
	s := r.sites[t.site]
	links := s.proxy.Each(func(l *relay.Link) { l.Freeze(relay.Requests) })
	r.hold(t.hold / 8)
	for _, l := range links {
		l.Reset(relay.Client)
	}
	r.answers(t.site, t.after)
	for _, l := range links {
		l.Thaw(relay.BothWays)
	}
}

func (r *rig) drip(t trouble) {
	r.slow(t, func(l *memnet.Lane) { l.Drip(time.Millisecond / time.Duration(1+t.n%50)) }, func(l *memnet.Lane) { l.Drip(0) })
}

func (r *rig) delay(t trouble) {
	r.slow(t, func(l *memnet.Lane) { l.Delay(time.Duration(1+t.n%30) * time.Millisecond) }, func(l *memnet.Lane) { l.Delay(0) })
}

// slow does begin to the lanes of all links, those to come too, and undoes it.
func (r *rig) slow(t trouble, begin, undo func(*memnet.Lane)) {
	p := r.sites[t.site].proxy
	lanes := func(f func(*memnet.Lane)) func(*relay.Link) {
		return func(l *relay.Link) {
			for _, lane := range l.Lanes(t.way) {
				f(lane)
			}
		}
	}
	p.OnLink(lanes(begin))
	p.Each(lanes(begin))
	r.hold(t.hold)
	p.OnLink(nil)
	p.Each(lanes(undo))
}

// cutAt cuts the newest link within the next bytes of one direction, and waits until it has.
func (r *rig) cutAt(t trouble) {
	links := r.sites[t.site].proxy.Each(func(*relay.Link) {})
	if len(links) == 0 {
		return
	}
	l := links[len(links)-1]
	for _, lane := range l.Lanes(t.way) {
		lane.CutAfter(int64(t.n), memnet.Cut{})
	}
	r.await("the cut", l.Done())
}

// cutHandshakes cuts every new connection within its first bytes.
func (r *rig) cutHandshakes(t trouble) {
	s := r.sites[t.site]
	s.proxy.OnLink(func(l *relay.Link) {
		for _, lane := range l.Lanes(t.way) {
			lane.CutAt(int64(t.n%200), memnet.Cut{})
		}
	})
	s.proxy.Each((*relay.Link).Cut)
	r.hold(t.hold)
	s.proxy.OnLink(nil)
	s.proxy.Each((*relay.Link).Cut)
}

func (r *rig) refuse(t trouble) {
	s := r.sites[t.site]
	s.proxy.Refuse()
	s.proxy.Each((*relay.Link).Cut)
	r.hold(t.hold)
	if err := s.proxy.Admit(); err != nil {
		r.t.Fatal(err)
	}
}

// balancer is one that accepts and hangs up, having nobody behind it.
func (r *rig) balancer(t trouble) {
	s := r.sites[t.site]
	s.proxy.SetBackend(r.nobody)
	s.proxy.Each((*relay.Link).Cut)
	r.hold(t.hold)
	s.proxy.SetBackend(s.addr)
	s.proxy.Each((*relay.Link).Cut)
}

// killInFreeze kills a server of which the client learns nothing at once.
func (r *rig) killInFreeze(t trouble) {
	s := r.sites[t.site]
	s.kills++
	links := s.proxy.Each(func(l *relay.Link) { l.Freeze(t.way) })
	s.server.Kill9()
	s.server.Restart()
	r.hold(t.hold)
	for _, l := range links {
		l.Thaw(relay.BothWays)
	}
}
