package pool

import (
	"context"
	"time"

	"github.com/fdengine/fullduplex/internal/dialctx"
)

// Whatever cut one connection may have cut the idle ones unnoticed. A pool with a poolhook.Killer needs
// no dial for its fence, and would lend them one after another. So it dials once for each loss.

// maxReplaceWait is how long that dial may take before an idle connection serves. It then runs on.
const maxReplaceWait = time.Second

// replaceLost leases a new connection in place of a lost one. It returns nil if no dial is due, or
// if the dial fails or is late. waited reports whether a dial was due.
func (p *Pool) replaceLost(ctx context.Context) (c *Conn, waited bool) {
	if p.killer.Kill == nil || ctx.Err() != nil || p.Dialing(ctx) || !p.reserveReplacement() {
		return nil, false
	}

	wait := maxReplaceWait
	if deadline, ok := dialctx.Deadline(ctx); ok {
		wait = min(wait, time.Until(deadline)/2)
	}
	select {
	case <-p.lateConnected: // a leftover signal would end the wait, since a connection is idle
	default:
	}
	c, err := p.dialUntil(ctx, time.Now().Add(wait))
	if err == nil {
		return c, true
	}

	p.mu.Lock()
	defer p.mu.Unlock()
	p.mu.unreplaced = 0 // spare the next callers the same wait, even if this one has canceled it
	return nil, true
}

// reserveReplacement reserves room for a dial, if a loss is unreplaced and the next idle connection
// is older than the latest loss.
func (p *Pool) reserveReplacement() bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	if len(p.mu.idle) == 0 {
		p.mu.unreplaced = 0
	}
	if p.mu.unreplaced == 0 || p.mu.open == p.opts.Size {
		return false
	}
	if next := p.mu.idle[len(p.mu.idle)-1]; next.created.After(p.mu.lostAt) {
		return false
	}

	p.mu.unreplaced--
	p.mu.open++
	return true
}
