// Package pool is the connection pool under the engine. A [Pool] dials a fixed or discovered
// address over TCP, Unix sockets or TLS, runs the protocol's handshake, and leases each connection
// to one holder at a time. It is safe for concurrent use, and leaves commands and retries to its
// callers.
//
// The package is for protocol authors. Applications use [NewLogger] to enable logging, and
// [DialError] to inspect a connection failure.
//
// # Leases
//
// [Pool.Lease] returns a [Conn] for the caller's exclusive use. End the lease with [Pool.Put] if
// every request was answered and the connection can be reused, and otherwise with [Pool.Remove].
// Lease dials at most once; use [Backoff] between attempts, and stop if [IsPermanent] reports true.
// A long-term holder should check [Conn.ShouldHandoff] and return the connection when asked. An
// engine does all of this for the pool that it is given.
//
// # Handshakes
//
// [Options.Handshake] runs on every new connection, before any command or retry. It authenticates,
// restores session state, and ends with a request that the server answers. If it reads beyond its
// last reply, it leaves the extra bytes in [Conn.Unread] for the holder to parse. The function
// Exchange of package fdengine runs one command on a Conn and maintains Unread.
//
// # Fencing
//
// A server may still execute requests from a connection that the client has abandoned, even after
// their retries on a new connection. Fencing prevents this by killing the old session first. If the
// protocol can kill sessions, the handshake stores the session's ID in [Conn.Session]. When that
// connection fails, the pool passes the ID to the next handshake in [Dial.Fence], and leases no
// idle connection until such a handshake has succeeded.
//
// If more than four sessions are lost, one handshake fences them while the other dials wait. They
// share its failure, but not a panic or its caller's cancel. If it hangs or fails, the next one
// starts 500 ms after it.
//
// # Failover
//
// With [Options.Find], a pool connects to a role, such as the current primary, and looks up its
// address for every dial. [Pool.Moved] reports a failover without waiting for the next dial. The
// handshake should verify the server's role, which can change between the lookup and the dial.
package pool

import (
	"container/list"
	"context"
	"sync"
	"time"

	"github.com/fdengine/fullduplex/internal/netdial"
	"github.com/fdengine/fullduplex/internal/poolhook"
)

// Pool is the standard [Leaser]. Its methods are safe for concurrent use.
//
// A pool has Options.Size slots. Each dial, idle connection and leased connection occupies one
// until its socket is closed. A dial that outlives its Lease call, because DialFunc ignores its
// context, keeps its slot until it returns. Thus neither sockets nor dials can exceed Size.
type Pool struct {
	hook
	killer poolhook.Killer[*Conn] // optional; see fence_kill.go

	opts   Options         // the options, with defaults applied; immutable
	ctx    context.Context // done once the pool is closed; Close cancels it under mu
	cancel context.CancelFunc
	dials  sync.WaitGroup // counts the running dial goroutines, and the killer's
	done   chan struct{}
	// lateConnected wakes one dialing Lease when a late dial has made its connection idle. It has
	// capacity 1, so a signal may be left over.
	lateConnected chan struct{}

	mu struct {
		sync.Mutex
		open    int       // dials plus idle and leased connections; at most opts.Size
		idle    []*Conn   // idle connections, most recently used last
		waiters list.List // one waitingLease per waiting Lease call, oldest first
		leased  map[*Conn]struct{}
		late    []*detachedDial // running dials that no Lease waits for
		lateErr error           // see swapLateError

		// fences holds failed connections whose requests the server might still execute. The
		// handshake of the next new connection must kill them on the server. Until then no idle
		// connection is leased, because the server could run a retry from it first, and
		// the original request later.
		fences     []*Conn
		fenced     int64       // how many connections have left the front of fences
		fenceGroup *fenceGroup // of the latest address that had many fences, or nil

		unreplaced int       // lost connections for which replaceLost may still dial
		lostAt     time.Time // when the latest was lost

		killRound     *killRound // the running call of the killer, or nil
		killNotBefore time.Time  // the earliest start of the next
		// waived is the lostCount up to which the killer has done all that can be done. Those sessions
		// block no idle connection. They stay in fences, so that the next handshake reports them.
		waived int64

		// counts holds the cumulative counters of Stats. Pool.Stats computes the other fields.
		counts Stats

		expireBefore time.Time // connections created before this time are not reused

		renewedAt   time.Time     // when Renew was last called; zero if never
		renewWithin time.Duration // the argument of that call

		// roleAddr is the address of the server that now holds the role, such as primary, that the
		// pool connects to. Options.Find or Pool.Moved changes it after a failover.
		roleAddr string
		// reports counts the calls of Options.Find and Pool.Moved, which gives each a sequence
		// number when it begins. roleReport is the number of the call that last set roleAddr.
		reports, roleReport uint64
		// moveCtx signals a failover to running dials and to callers of Pool.Moves. It is canceled
		// and replaced whenever the server's address (roleAddr) changes.
		moveCtx    context.Context
		signalMove context.CancelFunc // cancels moveCtx, to signal a change of address

		// failed is true if a dial has failed or become late, or a leased connection has failed, since
		// the last successful dial. It is passed to Options.Find.
		failed bool
		// lastAddr is the address of the last successful dial.
		lastAddr string
		// outageAddr names the server in the log lines about the current outage. It is normally the
		// last address that worked, and stays the same even if the dials try others. It is empty if
		// the last dial succeeded.
		outageAddr string
	}
}

type hook = poolhook.Hook[*Conn]

// New returns an empty pool, which dials only when Lease is called. The error is that of
// [Options.Validate].
func New(o Options) (*Pool, error) {
	if err := o.Validate(); err != nil {
		return nil, err
	}
	p := &Pool{opts: o.withDefaults(), done: make(chan struct{}), lateConnected: make(chan struct{}, 1)}
	p.ctx, p.cancel = context.WithCancel(context.Background())
	p.hook = poolhook.NewHook(poolhook.Controls[*Conn]{
		SetKiller: func(k poolhook.Killer[*Conn]) { p.killer = k },
		Has:       p.has,
		Evict:     p.evict,
		AwaitLog:  o.Logger.await,
	})
	if o.DialFunc == nil {
		names := new(netdial.Dialer)
		p.opts.DialFunc = names.DialContext
		context.AfterFunc(p.ctx, names.Hold())
	}
	p.mu.leased = map[*Conn]struct{}{}
	p.mu.moveCtx, p.mu.signalMove = context.WithCancel(p.ctx)
	p.mu.counts = Stats{DialFailures: map[Phase]uint64{}, Removed: map[Reason]uint64{}}
	return p, nil
}

// Close closes the idle connections, aborts dials, and makes waiting and future Lease calls return
// [ErrClosed]. Leased connections stay usable until Put or Remove closes them. Close does not wait
// for the dials to exit; use [Pool.Done] for that. It may be called repeatedly and always returns
// nil.
func (p *Pool) Close() error {
	p.mu.Lock()
	first := !p.closedLocked()
	p.cancel()
	var idle []*Conn
	for len(p.mu.idle) > 0 {
		idle = append(idle, p.popIdleLocked())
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

// Done returns a channel that is closed once Close has been called and all dials have exited.
// Connections may still be leased at that time.
func (p *Pool) Done() <-chan struct{} { return p.done }

func (p *Pool) closedLocked() bool { return p.ctx.Err() != nil }
