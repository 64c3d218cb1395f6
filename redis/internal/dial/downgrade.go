package dial

import (
	"cmp"
	"context"
	"log/slog"
	"math"
	"slices"
	"strings"
	"time"

	"github.com/fdengine/fullduplex/internal/ctxtime"
	"github.com/fdengine/fullduplex/pool"
)

// A downgraded connection lacks something that the handshake normally provides: RESP3, the client
// name, or fencing (killing earlier connections on the server). There are three causes:
//
//   - The server refused the commands for it.
//   - Fencing was skipped, because it could have killed another client (traits.unfenced).
//   - The server seems to be a proxy that disconnects on optional commands, so it gets a bare
//     handshake with only the required ones (traits.bare).
//
// A bad network looks the same as such a proxy, so the full handshake is retried for as long as the
// bare one is in use.

const (
	// A server that has answered CLIENT ID before is unlikely to be a proxy. The client falls back
	// to the bare handshake (required commands only) only after such a server has disconnected
	// during provenHangUps consecutive handshakes that span at least provenFor.
	provenHangUps, provenFor = 4, 3 * time.Second

	// Full handshakes to try before settling for one with only the required commands.
	confirmations = 2
	// Total timeout for the trial handshakes in Peer.confirm; some proxies never answer unknown
	// commands.
	confirmTimeout = time.Second

	// Backoff range for retrying the full handshake in RecheckBare.
	recheckMin, recheckMax = 100 * time.Millisecond, 30 * time.Second
)

// Stats counts connections that lack RESP3, a client name or the killing of earlier connections. It
// has the same fields as redis.HandshakeStats.
type Stats struct {
	Downgraded int
	Downgrades uint64
}

// Stats returns a snapshot.
func (p *Peer) Stats() Stats {
	s := Stats{Downgrades: p.downgrades.Load()}
	if missing := p.missing.Load(); missing != nil && *missing != "" || p.unfenced.Load() {
		s.Downgraded = 1
	}
	return s
}

// missing lists the handshake commands that a connection with these traits lacks.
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

// report records a successful handshake with addr. It counts a downgrade if the handshake lacked
// commands or could not kill an earlier connection. It logs when the set of missing commands
// changes.
func (p *Peer) report(addr string, known *traits) {
	missing, reason := known.missing(), "the server refuses them"
	if missing != "" || known.unfenced {
		p.downgrades.Add(1)
	}
	p.unfenced.Store(known.unfenced)
	if known.unfenced && missing == "" {
		p.logUnfenced(addr)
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

// logUnfenced logs that an earlier connection could not be killed on the server. It logs at most
// once a minute, since during an outage that may happen at every dial.
func (p *Peer) logUnfenced(addr string) {
	if last := p.unfencedLogged.Load(); (last == nil || time.Since(*last) >= time.Minute) && p.unfencedLogged.CompareAndSwap(last, new(time.Now())) {
		p.logger.Log(slog.LevelWarn, "connections are downgraded", "server", addr, "without", "CLIENT KILL",
			"reason", "a failed connection was not fenced, because it has no address of its own, as on a Unix socket")
	}
}

// afterBreak returns what is known about the server after a handshake that got no complete answer.
// hungUp means that the server had first answered the commands that every proxy supports.
func (p *Peer) afterBreak(known traits, hungUp bool) traits {
	next := traits{unanswered: true, killDenied: known.killDenied}
	if !hungUp || p.probe == nil {
		return next
	}
	next.hangUps, next.firstHangUp = known.hangUps+1, known.firstHangUp
	if known.hangUps == 0 {
		next.firstHangUp = time.Now()
	}
	next.bare = !p.tolerant.Load() || next.hangUps >= provenHangUps && time.Since(next.firstHangUp) >= provenFor
	return next
}

// confirm tests a new guess that the server disconnects on optional handshake commands, by trying
// the full handshake again. If that succeeds, it resets *known.
func (p *Peer) confirm(ctx context.Context, known *traits) {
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
	if limit < confirmTimeout && ctx.Err() != nil {
		return // the caller's deadline cut the probes short, so they prove nothing
	}
	known.confirmed = true
	p.tolerant.Store(false)
}

// AllowBare lets the handshakes of c fall back to a bare handshake, which has only the required
// commands. addr returns the address of the server. Call it before the first dial, and run
// RecheckBare afterwards.
func (c Config) AllowBare(addr func() string) {
	if len(c.Handshake.Steps) > 0 {
		return // no fallback: the caller's extra steps run only in the full handshake
	}
	p := c.Handshake.Peer
	c.Pool.Logger = nil // a failed trial of the full handshake must not be logged as an outage
	p.bareInUse = make(chan struct{}, 1)
	p.probe = func(ctx context.Context) bool {
		full := c
		full.Handshake.Peer, full.Handshake.Identify = new(Peer), nil // a disconnect at Identify needs no bare handshake
		_, err := Ask(ctx, full, addr(), func(*struct{}) []Step {
			return []Step{fence(&Session{ID: math.MaxInt64, Addr: "127.0.0.1:1"}, new(traits))} // tests CLIENT KILL with an id that no client has
		})
		return err == nil
	}
}

// RecheckBare retries the full handshake on a separate connection, with backoff, while connections
// that had the bare handshake (required commands only) are in use. Once it succeeds, they are
// replaced. It returns when ctx is done.
func (c Config) RecheckBare(ctx context.Context, shared, dedicated *pool.Pool) {
	p := c.Handshake.Peer
	var restored time.Time
	var sweep <-chan time.Time
	for {
		select {
		case <-ctx.Done():
			return
		case <-sweep:
			shared.Evict(restored)
			continue
		case <-p.bareInUse:
		}
		for pause := recheckMin; ; pause = min(2*pause, recheckMax) {
			if !ctxtime.Sleep(ctx, pause) {
				return
			}
			if p.probe(ctx) {
				break
			}
		}
		select {
		case <-p.bareInUse: // discard a pending wake-up: the connection that sent it is replaced below
		default:
		}
		p.tolerant.Store(true)
		p.known.Store(new(traits))
		restored = time.Now()
		// Unlike Evict, Expire does not interrupt lent connections and subscriptions.
		dedicated.Expire(restored)
		shared.Evict(restored)
		// A downgraded connection that is still in OnConnect escapes the eviction, so evict again
		// later.
		if c.Pool.OnConnect != nil {
			sweep = time.After(cmp.Or(c.Pool.DialTimeout, recheckMax))
		}
	}
}
