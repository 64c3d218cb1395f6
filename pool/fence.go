package pool

import (
	"context"
	"slices"
	"time"

	"github.com/fdengine/fullduplex/internal/dialctx"
)

// A dial succeeds only once the sessions that were lost before its handshake phase are fenced. If
// every dial fenced all of them, N lost connections would cost N² kills. So if there are many, one
// dial is the leader and fences them, while the others wait.
const (
	// fewFences is how many sessions a dial fences without regard to other dials.
	fewFences = 4
	// fenceInterval is how long a leader's handshake may take before another dial becomes a leader
	// too. It also spaces the handshakes that fail, which spares a server that is loading its data.
	fenceInterval = 500 * time.Millisecond
)

// fenceGroup coordinates the dials to one address. It is guarded by the pool's lock.
type fenceGroup struct {
	addr      string
	leader    *Dial     // the latest leader, or nil once its handshake has ended
	overdueAt time.Time // when another dial may replace that leader
	notBefore time.Time // the earliest start of the next leader's handshake
	next      *fenceResult
}

// fenceResult is the outcome of the next handshake of a leader to end, even of a replaced leader.
type fenceResult struct {
	done               chan struct{} // closed once the other fields are set
	err                error         // the failure that waiting dials share, or nil
	username, password string        // the leader's login
}

// errorFor returns the error that d shares with the leader. A refused login says nothing about
// other credentials.
func (r *fenceResult) errorFor(d *Dial) error {
	sameLogin := r.username == d.Username && r.password == d.Password
	if !sameLogin && IsPermanent(r.err) {
		return nil
	}
	return r.err
}

// handshake runs Options.Handshake on a new connection. If it succeeds, this dial or another has
// fenced all sessions that were lost before the call.
func (p *Pool) handshake(ctx context.Context, d *Dial) error {
	lost := p.lostCount() // later losses must not prolong the wait
	for ctx.Err() == nil {
		p.mu.Lock()
		g := p.fenceGroupLocked(d.Conn.addr, lost)
		if g == nil {
			p.mu.Unlock()
			return p.fence(ctx, d, lost)
		}
		result, wait := g.next, time.Until(g.overdueAt)
		if g.leader == nil || wait <= 0 {
			start := time.Now().Add(max(time.Until(g.notBefore), 0))
			g.leader, g.overdueAt = d, start.Add(fenceInterval)
			p.mu.Unlock()
			return p.lead(ctx, d, g, start)
		}
		p.mu.Unlock()
		ctx = dialctx.MarkDelayed(ctx)
		select {
		case <-result.done:
			if err := result.errorFor(d); err != nil {
				return err
			}
		case <-time.After(wait):
		case <-ctx.Done():
		}
	}
	return context.Cause(ctx)
}

// lostCount returns how many sessions have ever needed a fence.
func (p *Pool) lostCount() int64 {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.lostCountLocked()
}

func (p *Pool) lostCountLocked() int64 { return p.mu.fenced + int64(len(p.mu.fences)) }

// unfencedLocked returns the connections that still need a fence, of those that had failed when
// lostCount returned lost.
func (p *Pool) unfencedLocked(lost int64) []*Conn {
	return p.mu.fences[:min(max(lost-p.mu.fenced, 0), int64(len(p.mu.fences)))]
}

// fenceGroupLocked returns the group that a dial to addr must join, or nil if it has few sessions
// to fence.
func (p *Pool) fenceGroupLocked(addr string, lost int64) *fenceGroup {
	n := 0
	for _, c := range p.unfencedLocked(lost) {
		if c.addr == addr {
			n++
		}
		if n <= fewFences {
			continue
		}
		if g := p.mu.fenceGroup; g == nil || g.addr != addr {
			p.mu.fenceGroup = &fenceGroup{addr: addr, next: &fenceResult{done: make(chan struct{})}}
		}
		return p.mu.fenceGroup
	}
	return nil
}

// lead runs the handshake of g's leader at the time start, and then wakes the waiting dials.
func (p *Pool) lead(ctx context.Context, d *Dial, g *fenceGroup, start time.Time) error {
	var shared error // stays nil after a panic, which fails only its own connection
	defer func() {
		p.mu.Lock()
		defer p.mu.Unlock()
		if g.leader == d {
			g.leader = nil
			if shared != nil {
				g.notBefore = g.overdueAt
			}
		}
		g.next.err = shared
		g.next.username, g.next.password = d.Username, d.Password
		close(g.next.done)
		g.next = &fenceResult{done: make(chan struct{})}
	}()
	if time.Now().Before(start) {
		ctx = dialctx.MarkDelayed(ctx)
	}
	select {
	case <-time.After(time.Until(start)):
	case <-ctx.Done():
		return context.Cause(ctx)
	}
	err := p.fence(ctx, d, p.lostCount())
	_, redials := err.(dialctx.Again)
	deadline, limited := ctx.Deadline()
	expired := limited && !time.Now().Before(deadline) // a socket can time out before its context
	if !redials && !expired && ctx.Err() == nil {
		shared = err
	}
	return err
}

// fence calls Options.Handshake with the sessions of unfencedLocked(lost). They stay in the list
// until a handshake that received them succeeds.
func (p *Pool) fence(ctx context.Context, d *Dial, lost int64) error {
	p.mu.Lock()
	if p.closedLocked() { // Close has dropped the list, and ctx may not be canceled yet
		p.mu.Unlock()
		return ErrClosed
	}
	for _, c := range p.unfencedLocked(lost) {
		if c.addr == d.Conn.addr {
			d.Fence, d.peerClosed = append(d.Fence, c.Session), append(d.peerClosed, c.peerClosed)
		}
	}
	p.mu.Unlock()
	if err := p.opts.Handshake(ctx, d); err != nil {
		return err
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	// This also drops the sessions of other addresses. They cannot be killed through this server,
	// and their commands are not retried on the server that received them.
	p.dropFencesLocked(lost)
	return nil
}

// dropFencesLocked records that the sessions of unfencedLocked(lost) are fenced.
func (p *Pool) dropFencesLocked(lost int64) {
	n := len(p.unfencedLocked(lost))
	p.mu.fences = slices.Delete(p.mu.fences, 0, n)
	p.mu.fenced += int64(n)
	p.serveLocked()
}
