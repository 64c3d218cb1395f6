// Package membudget limits the memory that concurrent requests hold for their buffers. A [Pool] only
// counts bytes: each request takes a [Share] before it allocates, and releases it afterward.
package membudget

import (
	"context"
	"slices"
	"sync"
	"time"
)

// Small is the size up to which a buffer needs no share, so that small requests never wait.
const Small = 128 << 10

// Pool is a budget of bytes that concurrent requests share. It is safe for concurrent use.
//
// Unlike a semaphore, it lets a share grow as data arrives, so a slow client holds only about as
// much as it has sent. That cannot deadlock, because a share grows only while the pool could also
// grant the rest of its declared peak (the banker's algorithm).
type Pool struct {
	total        int
	stallTimeout time.Duration
	mu           struct {
		sync.Mutex
		free      int       // negative while the pool is overdrawn
		waiters   []*waiter // oldest first
		overdrawn context.Context
		signal    context.CancelFunc // cancels the context in the overdrawn field
	}
}

// waiter is a blocked call of Grow.
type waiter struct {
	share      *Share
	size, peak int
	granted    chan struct{}
}

// New returns a pool of total bytes. While any share is waiting to grow, a read or write through
// another share is interrupted if it makes no progress for the time given by patience.
func New(total int, patience time.Duration) *Pool {
	p := &Pool{total: total, stallTimeout: patience}
	p.mu.free = total
	p.mu.overdrawn, p.mu.signal = context.WithCancel(context.Background())
	return p
}

// Total returns the size of the pool, which is also the most that one share can hold.
func (p *Pool) Total() int { return p.total }

// Overdrawn returns a context that is canceled when [Share.Set] takes the pool's usage above one
// and a half times its total. After the pool has recovered, Overdrawn returns a new context.
func (p *Pool) Overdrawn() context.Context {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.mu.overdrawn
}

// Share is one request's part of a pool. It belongs to one goroutine.
type Share struct {
	pool *Pool
	held int // changed under the pool's lock
}

// NewShare returns an empty share.
func (p *Pool) NewShare() *Share { return &Share{pool: p} }

// Held returns the size of the share.
func (s *Share) Held() int { return s.held }

// Grow waits until the share has size bytes, or ctx is done. peak is the largest size that the
// share will reach before it is released. Both are capped at the pool's total. Shares that hold
// nothing yet are served in arrival order. After an error the share is unchanged.
func (s *Share) Grow(ctx context.Context, size, peak int) error {
	if size <= max(Small, s.held) {
		return nil
	}
	p := s.pool
	w := &waiter{s, min(size, p.total), min(max(size, peak), p.total), make(chan struct{})}
	p.mu.Lock()
	p.mu.waiters = append(p.mu.waiters, w)
	p.grantLocked()
	p.mu.Unlock()
	select {
	case <-w.granted:
		return nil
	case <-ctx.Done():
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	i := slices.Index(p.mu.waiters, w)
	if i < 0 { // the request was granted just as ctx was done
		return nil
	}
	p.mu.waiters = slices.Delete(p.mu.waiters, i, i+1)
	p.grantLocked()
	return ctx.Err()
}

// TrySet is like [Share.Set], but does nothing and returns false if growing to that size would have
// to wait.
func (s *Share) TrySet(size int) bool { return s.resize(size, false) }

// Set resizes the share for memory that is already allocated. It never waits, and may overdraw the pool.
func (s *Share) Set(size int) { s.resize(size, true) }

// Release empties the share, which can then be used again.
func (s *Share) Release() { s.Set(0) }

func (s *Share) resize(size int, force bool) bool {
	p := s.pool
	if size = min(size, p.total); size <= Small {
		size = 0
	}
	if size == s.held {
		return true
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	if !force && size > s.held && (len(p.mu.waiters) > 0 || size-s.held > p.mu.free) {
		return false
	}
	p.mu.free, s.held = p.mu.free+s.held-size, size
	if p.mu.free < -p.total/2 {
		p.mu.signal()
	} else if p.mu.free >= 0 && p.mu.overdrawn.Err() != nil {
		p.mu.overdrawn, p.mu.signal = context.WithCancel(context.Background())
	}
	p.grantLocked()
	return true
}

// grantLocked grants the waiting requests that fit. A share that already holds bytes may overtake
// the others, because they may be waiting for it to release those bytes.
func (p *Pool) grantLocked() {
	blocked := false
	p.mu.waiters = slices.DeleteFunc(p.mu.waiters, func(w *waiter) bool {
		s := w.share
		if w.peak-s.held > p.mu.free || blocked && s.held == 0 {
			blocked = true
			return false
		}
		p.mu.free, s.held = p.mu.free+s.held-w.size, w.size
		close(w.granted)
		return true
	})
}

func (p *Pool) hasWaiters() bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	return len(p.mu.waiters) > 0
}
