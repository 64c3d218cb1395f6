// Package pool is the connection pool under the engine. A [Pool] dials a fixed or discovered
// address over TCP, Unix sockets or TLS, runs the protocol's handshake, and leases each connection
// to one holder at a time. It tracks failed connections so that the next handshake can fence them
// on the server. It is safe for concurrent use, and leaves commands and retries to its callers.
//
// The package is for protocol authors. Applications use [NewLogger] to enable logging, and
// [DialError] to inspect a connection failure.
package pool

import (
	"container/list"
	"context"
	"sync"
	"time"
)

// Pool is the usual Leaser. All methods are safe from any goroutine.
//
// Each dial, idle connection and lease takes one of Options.Size places, until its socket is
// closed. A dial that outlives its Lease (a DialFunc that ignores its ctx) keeps its place until it
// returns, so that neither sockets nor goroutines can exceed Size.
type Pool struct {
	opts   Options         // with defaults; never changed
	ctx    context.Context // ends at Close, under the lock
	cancel context.CancelFunc
	dials  sync.WaitGroup // their goroutines
	done   chan struct{}

	mu struct {
		sync.Mutex
		open    int       // places taken
		idle    []*Conn   // the one used last is the last
		waiters list.List // of chan *Conn, oldest first: see acquire
		lent    map[*Conn]struct{}
		fences  []*Conn // removed, and to be fenced before any idle connection is lent
		counts  Stats   // only what grows

		expired time.Time // connections created earlier are not lent again

		home   string          // with Options.Find: the address where its role is served, as far as known
		place  context.Context // ends when that changes
		moved  context.CancelFunc
		failed bool   // the last dial, or a connection since then
		served string // where the last dial has led to
		lost   string // the server that dials have failed to replace since; empty: there is a connection
	}
}

// New returns a pool that has not dialed yet; it dials only when leased from. The error joins all
// faults of o.
func New(o Options) (*Pool, error) {
	if err := o.Validate(); err != nil {
		return nil, err
	}
	p := &Pool{opts: o.withDefaults(), done: make(chan struct{})}
	p.ctx, p.cancel = context.WithCancel(context.Background())
	p.mu.lent = map[*Conn]struct{}{}
	p.mu.place, p.mu.moved = context.WithCancel(p.ctx)
	p.mu.counts = Stats{DialFailures: map[Phase]uint64{}, Removed: map[Reason]uint64{}}
	return p, nil
}

// Close closes the idle connections, aborts dials, and makes waiting and later Leases return
// ErrClosed. Leased connections stay usable; their Put or Remove closes them. It does not wait: see
// Done. It always returns nil, also the second time.
func (p *Pool) Close() error {
	p.mu.Lock()
	first := !p.closedLocked()
	p.cancel()
	var idle []*Conn
	for len(p.mu.idle) > 0 {
		idle = append(idle, p.popLocked())
	}
	p.mu.fences = nil
	p.mu.Unlock()
	for _, c := range idle {
		p.discard(c, ReasonClosed)
	}
	if first {
		go func() { p.dials.Wait(); close(p.done) }()
	}
	return nil
}

// Done is closed once Close was called and the last dial has ended. It does not wait for leased
// connections.
func (p *Pool) Done() <-chan struct{} { return p.done }

func (p *Pool) closedLocked() bool { return p.ctx.Err() != nil }
