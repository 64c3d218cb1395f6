// Package membudget limits the memory that concurrent requests hold for their buffers. A [Pool] only
// counts bytes: each request takes a [Share] before it allocates, and releases it afterward.
package membudget

import (
	"context"
	"slices"
	"sort"
	"sync"
	"time"
)

// Small is the size up to which a buffer needs no share, so that small requests never wait.
const Small = 128 << 10

// Pool is a budget of bytes that concurrent requests share. It is safe for concurrent use.
//
// A request that fits is granted at once, even if larger ones are waiting. It fits if it leaves a
// quarter of its own size free, which keeps room for smaller ones. The others take turns, oldest
// first, in a single overflow slot that does not count toward the total. So large requests cannot
// starve, and shares that grow as their data arrives cannot deadlock.
type Pool struct {
	total        int
	stallTimeout time.Duration
	mu           struct {
		sync.Mutex
		held     int       // bytes of all shares, including overflow
		overflow *Share    // nil only if there are no waiters
		waiters  []*waiter // oldest first
	}
}

// waiter is a blocked call of Grow.
type waiter struct {
	share      *Share
	size, peak int
	granted    chan struct{}
}

// New returns a pool of total bytes. While any share is waiting to grow, a transfer through another
// share is interrupted if it takes longer than patience for each [Block].
func New(total int, patience time.Duration) *Pool {
	return &Pool{total: total, stallTimeout: patience}
}

// Held returns the bytes of all shares.
func (p *Pool) Held() int {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.mu.held
}

// Waiting returns the number of shares that wait to grow.
func (p *Pool) Waiting() int {
	p.mu.Lock()
	defer p.mu.Unlock()
	return len(p.mu.waiters)
}

// Share is one request's part of a pool. It belongs to one goroutine.
type Share struct {
	pool   *Pool
	held   int       // changed under the pool's lock
	since  time.Time // start of its wait, which orders the waiters
	gaveUp time.Time // end of its latest wait, if that failed
}

// NewShare returns an empty share.
func (p *Pool) NewShare() *Share { return &Share{pool: p} }

// Held returns the size of the share.
func (s *Share) Held() int { return s.held }

// Grow waits until the share has size bytes, or ctx is done. The pool must have room for peak, the
// size that the share is expected to reach, so that it does not fill up with unfinished transfers.
//
// After an error the share is unchanged. It keeps its place among the waiters if Grow is called
// again within the pool's patience.
func (s *Share) Grow(ctx context.Context, size, peak int) error {
	if size <= max(Small, s.held) {
		return nil
	}
	p := s.pool
	if time.Since(s.gaveUp) > p.stallTimeout {
		s.since = time.Now()
	}
	s.gaveUp = time.Time{}
	w := &waiter{s, size, max(size, peak), make(chan struct{})}
	p.mu.Lock()
	place := sort.Search(len(p.mu.waiters), func(i int) bool { return p.mu.waiters[i].share.since.After(s.since) })
	p.mu.waiters = slices.Insert(p.mu.waiters, place, w)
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
	p.mu.waiters, s.gaveUp = slices.Delete(p.mu.waiters, i, i+1), time.Now()
	return ctx.Err()
}

// GrowWithin is like [Share.Grow], but waits at most d. It reports whether the share has that size.
func (s *Share) GrowWithin(ctx context.Context, d time.Duration, size int) bool {
	ctx, cancel := context.WithTimeout(ctx, d)
	defer cancel()
	return s.Grow(ctx, size, size) == nil
}

// TrySet is like [Share.Set], but does nothing and returns false if growing to that size would have
// to wait.
func (s *Share) TrySet(size int) bool { return s.resize(size, false) }

// Set resizes the share for memory that is already allocated. It never waits, and may exceed the total.
func (s *Share) Set(size int) { s.resize(size, true) }

// Release empties the share, which can then be used again.
func (s *Share) Release() { s.Set(0) }

func (s *Share) resize(size int, force bool) bool {
	if size <= Small {
		size = 0
	}
	if size == s.held {
		return true
	}
	p := s.pool
	p.mu.Lock()
	defer p.mu.Unlock()
	if size > s.held && !p.admitLocked(s, size) && !force {
		return false
	}
	p.mu.held, s.held = p.mu.held-s.held+size, size
	if size == 0 && p.mu.overflow == s {
		p.mu.overflow = nil
	}
	p.grantLocked()
	return true
}

// admitLocked reports whether s may grow toward peak. It gives s the overflow slot if that is needed
// and free.
func (p *Pool) admitLocked(s *Share, peak int) bool {
	free := p.total - p.mu.held + s.held
	if p.mu.overflow != nil {
		free += p.mu.overflow.held
	}
	if peak+peak/4 <= free {
		return true
	}
	if p.mu.overflow == nil {
		p.mu.overflow = s
	}
	return p.mu.overflow == s
}

func (p *Pool) grantLocked() {
	p.mu.waiters = slices.DeleteFunc(p.mu.waiters, func(w *waiter) bool {
		s := w.share
		if !p.admitLocked(s, w.peak) {
			return false
		}
		p.mu.held, s.held = p.mu.held-s.held+w.size, w.size
		close(w.granted)
		return true
	})
}
