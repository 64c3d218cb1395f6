package pool

import (
	"context"
	"math/rand/v2"
	"slices"
	"sync/atomic"
	"time"
)

// renewal is the state of [Pool.Renew] for one connection. All leases of the connection share it.
type renewal struct {
	at     atomic.Pointer[time.Time] // when the connection expires; nil until it is scheduled
	due    context.Context           // done at that time
	signal context.CancelFunc
}

func newRenewal() *renewal {
	r := new(renewal)
	r.due, r.signal = context.WithCancel(context.Background())
	return r
}

// Renew makes all present connections expire, including those being dialed. Use it when their
// login is about to become invalid. Each expires at a random time within the given duration, so
// that they are not all replaced at once. A later Renew can bring that time forward. It can delay it
// only for a connection that was still being dialed or checked.
//
// An idle connection is closed at that time. A leased one stays usable until it is returned; its
// holder learns the time from [Conn.Expires] and [Conn.AfterRenew]. Renew does not block.
func (p *Pool) Renew(within time.Duration) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.mu.renewedAt, p.mu.renewWithin = time.Now(), within
	for _, c := range p.mu.idle {
		p.scheduleRenewalLocked(c)
	}
	for c := range p.mu.leased {
		p.scheduleRenewalLocked(c)
	}
}

// AfterRenew runs f on its own goroutine once c has expired because of [Pool.Renew]. The result is
// that of [context.AfterFunc].
func (c *Conn) AfterRenew(f func()) (stop func() bool) { return context.AfterFunc(c.renewal.due, f) }

// scheduleRenewalLocked picks the time at which c expires, if the last Renew covers c. It is also
// called whenever c becomes idle or leased, because Renew misses a connection that is neither.
func (p *Pool) scheduleRenewalLocked(c *Conn) {
	r := c.renewal
	if c.created.After(p.mu.renewedAt) { // also before the first Renew
		return
	}
	if at := r.at.Load(); at != nil && at.Sub(p.mu.renewedAt) <= max(p.mu.renewWithin, 0) {
		return // it expires in time already
	}

	at := p.mu.renewedAt.Add(rand.N(max(p.mu.renewWithin, 1)))
	r.at.Store(&at)
	time.AfterFunc(time.Until(at), func() {
		r.signal()
		p.mu.Lock()
		var idle *Conn
		if i := slices.IndexFunc(p.mu.idle, func(c *Conn) bool { return c.renewal == r }); i >= 0 {
			idle = p.mu.idle[i]
			idle.expiry.Stop()
		}
		p.mu.Unlock()
		p.closeIfIdle(idle, ReasonAge)
	})
}
