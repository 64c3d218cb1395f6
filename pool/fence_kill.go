package pool

import (
	"context"
	"math"
	"slices"
	"time"

	"github.com/fdengine/fullduplex/internal/dialctx"
	"github.com/fdengine/fullduplex/internal/goroutine"
	"github.com/fdengine/fullduplex/internal/poolhook"
)

// A fence in a handshake needs a dial, so one lost connection would block all idle ones while the
// server accepts no more. A pool with a poolhook.Killer therefore falls back on that.

// maxKillWait is how long the killer may take before a handshake takes over. A later answer still counts.
const maxKillWait = 250 * time.Millisecond

// killRound is one call of the killer.
type killRound struct {
	overdueAt time.Time
	done      chan struct{}
}

// awaitKiller gives the killer time to fence the sessions that are lost so far. It returns the
// lostCount that a Lease must see fenced before it uses an idle connection.
func (p *Pool) awaitKiller(ctx context.Context) (lost int64) {
	if p.killer.Kill == nil {
		return math.MaxInt64
	}
	lost = p.lostCount()
	round := p.killRoundFor(lost)
	if round == nil {
		return lost
	}
	wait := time.Until(round.overdueAt)
	if deadline, ok := dialctx.Deadline(ctx); ok {
		wait = min(wait, time.Until(deadline)/2) // leave time for the dial
	}
	ctx, cancel := context.WithTimeout(ctx, wait)
	defer cancel()
	for round != nil {
		select {
		case <-round.done:
			round = p.killRoundFor(lost)
		case <-ctx.Done():
			return lost
		}
	}
	return lost
}

// killRoundFor returns the round that a Lease should wait for, or nil.
func (p *Pool) killRoundFor(lost int64) *killRound {
	p.mu.Lock()
	defer p.mu.Unlock()
	if len(p.blockingLocked(lost)) == 0 {
		return nil
	}
	if len(p.mu.idle) > 0 {
		p.startKillLocked()
	}
	return p.mu.killRound
}

// blockingLocked returns those of unfencedLocked(lost) that keep idle connections from being leased.
func (p *Pool) blockingLocked(lost int64) []*Conn {
	return p.unfencedLocked(lost)[len(p.unfencedLocked(min(lost, p.mu.waived))):]
}

// startKillLocked passes the blocking sessions to the killer, unless it is running or has just failed.
func (p *Pool) startKillLocked() {
	lost := p.lostCountLocked()
	blocking := p.blockingLocked(lost) // empty once the pool is closed
	if len(blocking) == 0 || p.mu.killRound != nil || time.Now().Before(p.mu.killNotBefore) {
		return
	}
	// A handshake would not kill the sessions of a former address either.
	conns := slices.DeleteFunc(slices.Clone(blocking), p.staleAddrLocked)
	complete := len(conns) == len(p.mu.fences)
	round := &killRound{overdueAt: time.Now().Add(maxKillWait), done: make(chan struct{})}
	p.mu.killRound = round
	p.dials.Go(func() {
		defer close(round.done)
		var result poolhook.KillResult
		goroutine.Callback(func() { result = p.killer.Kill(p.ctx, conns) })

		p.mu.Lock()
		defer p.mu.Unlock()
		p.mu.killRound = nil
		switch {
		case result == poolhook.Failed:
			p.mu.killNotBefore = time.Now().Add(fenceInterval)
		case result == poolhook.Killed && complete:
			p.dropFencesLocked(lost)
		default:
			p.mu.waived = lost
		}
		p.startKillLocked()
	})
}
