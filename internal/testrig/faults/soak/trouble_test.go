package soak

import (
	"fmt"
	"math/rand/v2"
	"time"

	"github.com/fdengine/fullduplex/internal/testrig/memnet"
	"github.com/fdengine/fullduplex/internal/testrig/relay"
)

// fault is one planned fault of a round: its kind, its target server and its timing.
type fault struct {
	kind  string
	site  int
	after int           // replies to await from the server before the fault starts
	hold  time.Duration // duration of the fault
	n     int           // byte offset or other magnitude, for the kinds that need one
	way   relay.Direction
	side  relay.Side
}

func (t fault) String() string {
	return fmt.Sprintf("{%s %s after=%d hold=%v n=%d way=%d side=%d}",
		t.kind, [...]string{"redis", "tube"}[t.site], t.after, t.hold, t.n, t.way, t.side)
}

// act injects one kind of fault. No fault is active before the call or after it returns.
type act func(r *rig, t fault)

// kinds lists every kind of fault. A round of len(kinds) faults has each kind once.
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

// choose returns n random faults. It cycles through a random permutation of the kinds, so that even
// a few rounds cover all of them.
func choose(rng *rand.Rand, n int, timeout time.Duration) []fault {
	out := make([]fault, n)
	order := rng.Perm(len(kinds))
	for i := range out {
		out[i] = fault{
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

func (t fault) do(r *rig) {
	for _, k := range kinds {
		if k.name == t.kind {
			k.do(r, t)
			return
		}
	}
	panic("no such trouble: " + t.kind)
}

func (r *rig) kill(t fault) {
	for _, s := range r.sites {
		s.kills++
		s.server.Kill9()
	}
	r.hold(t.hold)
	for _, s := range r.sites {
		s.server.Restart()
	}
}

func (r *rig) pause(t fault) {
	for _, s := range r.sites {
		s.server.Stop()
	}
	r.hold(t.hold)
	for _, s := range r.sites {
		s.server.Cont()
	}
}

func (r *rig) cut(t fault) { r.sites[t.site].proxy.Each((*relay.Link).Cut) }

// reset resets one or both sides of each connection. If only the client's side is reset, the
// server's side stays open for the duration of the fault.
func (r *rig) reset(t fault) {
	s := r.sites[t.site]
	links := s.proxy.Each(func(l *relay.Link) { l.Reset(t.side) })
	r.hold(t.hold)
	for _, l := range links {
		l.Cut()
	}
}

func (r *rig) halfClose(t fault) {
	s := r.sites[t.site]
	links := s.proxy.Each(func(l *relay.Link) { l.HalfClose(t.way) })
	r.hold(t.hold)
	for _, l := range links {
		l.Cut()
	}
}

func (r *rig) freeze(t fault) {
	links := r.sites[t.site].proxy.Each(func(l *relay.Link) { l.Freeze(t.way) })
	r.hold(t.hold)
	for _, l := range links {
		l.Thaw(relay.BothWays)
	}
}

// blackHole freezes existing and new connections for the duration of the fault, and then resets
// them.
func (r *rig) blackHole(t fault) {
	s := r.sites[t.site]
	hole := func(l *relay.Link) { l.Freeze(relay.BothWays) }
	s.proxy.OnLink(hole)
	s.proxy.Each(hole)
	r.hold(t.hold)
	s.proxy.OnLink(nil)
	s.proxy.Each(func(l *relay.Link) { l.Reset(relay.BothSides) })
}

// late holds requests back until the client has moved to another connection, and then delivers
// them. It does this on the fault's server, and always on Redis, where stale requests show up as a
// wrong order or value.
func (r *rig) late(t fault) {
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

// lateAfterReset simulates a middlebox that resets the client's side of a connection and delivers
// the buffered requests later.
func (r *rig) lateAfterReset(t fault) {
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

func (r *rig) drip(t fault) {
	r.slow(t, func(l *memnet.Lane) { l.Drip(time.Millisecond / time.Duration(1+t.n%50)) }, func(l *memnet.Lane) { l.Drip(0) })
}

func (r *rig) delay(t fault) {
	r.slow(t, func(l *memnet.Lane) { l.Delay(time.Duration(1+t.n%30) * time.Millisecond) }, func(l *memnet.Lane) { l.Delay(0) })
}

// slow applies begin to the lanes of existing and new connections, and applies undo when the fault
// ends.
func (r *rig) slow(t fault, begin, undo func(*memnet.Lane)) {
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

// cutAt cuts the newest connection after t.n more bytes, and waits until the cut has happened.
func (r *rig) cutAt(t fault) {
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
func (r *rig) cutHandshakes(t fault) {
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

func (r *rig) refuse(t fault) {
	s := r.sites[t.site]
	s.proxy.Refuse()
	s.proxy.Each((*relay.Link).Cut)
	r.hold(t.hold)
	if err := s.proxy.Admit(); err != nil {
		r.t.Fatal(err)
	}
}

// balancer simulates a load balancer without backends, which accepts connections and closes them at
// once.
func (r *rig) balancer(t fault) {
	s := r.sites[t.site]
	s.proxy.SetBackend(r.closingAddr)
	s.proxy.Each((*relay.Link).Cut)
	r.hold(t.hold)
	s.proxy.SetBackend(s.addr)
	s.proxy.Each((*relay.Link).Cut)
}

// killInFreeze kills and restarts a server while its connections are frozen, so that the client may
// not notice at once.
func (r *rig) killInFreeze(t fault) {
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
