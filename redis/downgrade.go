package redis

import (
	"cmp"
	"context"
	"log/slog"
	"math"
	"slices"
	"strings"
	"time"
)

// A downgraded connection lacks part of the handshake: RESP3, its name or fencing. Either the
// server refused those commands, or it seems to be a proxy that disconnects at them (traits.bare).
// A bad network looks the same as such a proxy, so that guess is checked for as long as it is used.

const (
	// A server that has answered CLIENT ID is taken for a proxy only after it has disconnected at
	// this many handshakes in a row, over at least this time.
	provenHangUps, provenFor = 4, 3 * time.Second

	confirmations  = 2           // checks before the first bare connection is used
	confirmTimeout = time.Second // for all of them: some proxies ignore unknown commands

	recheckMin, recheckMax = 100 * time.Millisecond, 30 * time.Second // between later checks
)

// HandshakeStats describes connections that lack RESP3, a name or fencing, because the server or a
// proxy refuses HELLO or CLIENT. Options.Engine.Logger reports which commands are missing.
type HandshakeStats struct {
	Downgraded int    // 1 if the last handshake was downgraded, else 0
	Downgrades uint64 // downgraded handshakes
}

func (p *peer) stats() HandshakeStats {
	s := HandshakeStats{Downgrades: p.downgrades.Load()}
	if missing := p.missing.Load(); missing != nil && *missing != "" {
		s.Downgraded = 1
	}
	return s
}

// missing lists the commands that a connection set up with t has to do without.
func (t *traits) missing() string {
	if t.bare {
		return "HELLO, CLIENT"
	}
	names := slices.DeleteFunc([]string{"HELLO", "CLIENT SETNAME", "CLIENT ID", "CLIENT INFO"}, func(name string) bool {
		return !slices.Contains(t.refused, name)
	})
	if t.killDenied {
		names = append(names, "CLIENT KILL")
	}
	return strings.Join(names, ", ")
}

// report counts a successful handshake with addr, and logs a change in what is missing.
func (p *peer) report(addr string, known *traits) {
	missing, reason := known.missing(), "the server refuses them"
	if missing != "" {
		p.downgrades.Add(1)
	}
	if known.bare {
		reason = "the server disconnects during the handshake, as some proxies do"
		select {
		case p.bareInUse <- struct{}{}:
		default:
		}
	}
	switch before := p.missing.Swap(&missing); {
	case missing != "" && (before == nil || *before != missing):
		p.logger.Log(slog.LevelWarn, "connections are downgraded", "server", addr, "without", missing, "reason", reason)
	case missing == "" && before != nil && *before != "":
		p.logger.Log(slog.LevelInfo, "connections are no longer downgraded", "server", addr)
	}
}

// afterBreak returns the traits that follow a handshake that broke off. hungUp means that the
// server had first answered the commands that every proxy knows.
func (p *peer) afterBreak(known traits, hungUp bool) traits {
	next := traits{doubt: true, killDenied: known.killDenied}
	if !hungUp || p.probe == nil {
		return next
	}
	next.hangUps, next.firstHangUp = known.hangUps+1, known.firstHangUp
	if known.hangUps == 0 {
		next.firstHangUp = time.Now()
	}
	next.bare = !p.proven.Load() || next.hangUps >= provenHangUps && time.Since(next.firstHangUp) >= provenFor
	return next
}

// confirm checks a new guess that the server is a limited proxy, and withdraws it if it is wrong.
func (p *peer) confirm(ctx context.Context, known *traits) {
	limit := confirmTimeout
	if end, ok := ctx.Deadline(); ok {
		limit = min(limit, time.Until(end)/2)
	}
	ctx, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	for range confirmations {
		if p.probe(ctx) {
			*known = traits{}
			return
		}
	}
	known.confirmed = true
	p.proven.Store(false)
}

// allowBare lets c fall back to the bare handshake. The caller must run c.recheckBare.
func (c *Client) allowBare() {
	if len(c.options.checks) > 0 {
		return // these need the full handshake
	}
	c.options.peer.bareInUse = make(chan struct{}, 1)
	c.options.peer.probe = func(ctx context.Context) bool {
		o := c.options
		o.Engine.Logger, o.tracks = nil, c.cache != nil // a failure here is no outage
		o.peer = o.newPeer()
		_, err := ask(ctx, o, *c.primary.Load(), func(*struct{}) []step {
			return []step{fence(&Session{ID: math.MaxInt64}, new(traits))} // no client has this id
		})
		return err == nil
	}
}

// recheckBare tries the full handshake on a separate connection, with backoff, while bare
// connections are in use. Once it succeeds they are replaced. It returns when ctx is done.
func (c *Client) recheckBare(ctx context.Context) {
	p := c.options.peer
	var restored time.Time
	var sweep <-chan time.Time
	for {
		select {
		case <-ctx.Done():
			return
		case <-sweep:
			c.pool.Evict(restored)
			continue
		case <-p.bareInUse:
		}
		for pause := recheckMin; ; pause = min(2*pause, recheckMax) {
			if !sleepFor(ctx, pause) {
				return
			}
			if p.probe(ctx) {
				break
			}
		}
		select {
		case <-p.bareInUse: // about a connection that is replaced below
		default:
		}
		p.proven.Store(true)
		p.known.Store(new(traits))
		restored = time.Now()
		c.leases.pool.Expire(restored) // Evict would interrupt loans and subscriptions
		c.pool.Evict(restored)
		if c.options.OnConnect != nil { // Evict misses a connection that is still in that hook
			sweep = time.After(cmp.Or(c.options.DialTimeout, recheckMax))
		}
	}
}
