package pool_test

import (
	"context"
	"fmt"
	"io"
	"net"
	"os"
	"slices"
	"strings"
	"sync"
	"syscall"
	"time"

	"github.com/fdengine/fullduplex/pool"
)

// ledger records what a pool's hooks, sockets and callers see. It knows nothing of the pool's inside.
type ledger struct {
	pool    *pool.Pool
	options pool.Options

	lock    sync.Mutex // guards the following fields, and those of each caller, dial and socket
	steps   int
	history []string
	faults  []string

	callers []*caller
	dials   []*dial      // those that are inside a hook
	sockets []*socket    // those that count toward Size, or did at the last audit
	ended   []*pool.Conn // leases that have ended
	lost    []*socket    // those whose sessions no handshake has killed yet
	created int          // how many sockets there have been

	primary   string // the address that Find reports
	addr      string // the address that the pool must use
	addrOrder int    // twice the step of the Moved that reported addr, or one more for a Find
	moved     bool   // addr has changed since moves was obtained
	moves     <-chan struct{}

	failed       bool // a dial or a lease has failed since the last successful dial
	late         bool // a dial may have become late since then
	expireBefore time.Time
	closed       bool

	stats                    pool.Stats // at the last audit
	started, reuses, ignored uint64
	dialFailures             map[pool.Phase]uint64
}

// caller is one call of Lease.
type caller struct {
	id, step  int
	limit     time.Time // when it stops waiting; zero for never
	detaches  bool      // the limit does not apply to its dial
	stubborn  bool      // the hooks of its dials ignore their context
	findsFull bool      // all connections were leased or being dialed at its start
	cancel    context.CancelFunc

	canceled, returned bool
	served             bool            // it has started a dial, or received a connection
	failure            *pool.DialError // of its dial
	dialError          *pool.DialError // from Lease, until the next audit
}

func (c *caller) mayDetach() bool { return c.detaches && !c.returned }

type callerKey struct{}

// dial is a call of Find, DialFunc or Handshake that waits for its answer.
type dial struct {
	ctx    context.Context
	caller *caller
	phase  pool.Phase
	addr   string
	socket *socket // nil before the handshake
	answer chan error
}

// socket is a connection on which no call blocks.
type socket struct {
	net.Conn // nil: the pool calls no other method

	ledger  *ledger
	id      int
	addr    string
	dialer  *caller // nil after the first lease
	created time.Time

	ready     bool       // the dial has succeeded
	lease     *pool.Conn // nil unless it is leased
	idleSince time.Time
	idleFor   time.Duration // how long it may stay idle

	expires            time.Time // by MaxAge or ExpireBy
	renewFrom, renewBy time.Time // the period in which Renew makes it expire
	renewed            bool      // the holder's AfterRenew has run

	handoff, aborted bool
	spoiled          pool.Reason // what a read would reveal
	condemned        pool.Reason // why the pool must close it now
	onPut            error
	peerClosed       bool // the expected result of Dial.PeerClosed

	closed  bool
	reasons []pool.Reason // those that applied when it was closed
}

func newLedger() *ledger {
	return &ledger{primary: "server0.test:1", dialFailures: map[pool.Phase]uint64{}}
}

func (l *ledger) note(format string, args ...any) {
	l.history = append(l.history, fmt.Sprintf(format, args...))
}

func (l *ledger) fault(format string, args ...any) {
	l.faults = append(l.faults, fmt.Sprintf(format, args...))
}

func (l *ledger) report() string {
	return fmt.Sprintf("%+v\n%s\n%+v\n\n%s", l.options, strings.Join(l.history, "\n"), l.stats, strings.Join(l.faults, "\n"))
}

// earlier returns the earlier of two times, of which the first may be zero for never.
func earlier(a, b time.Time) time.Time {
	if a.IsZero() || b.Before(a) {
		return b
	}
	return a
}

func later(a, b time.Time) time.Time {
	if b.After(a) {
		return b
	}
	return a
}

// reached reports whether the time t, which is zero for never, has come.
func reached(t time.Time) bool { return !t.IsZero() && !time.Now().Before(t) }

func (s *socket) String() string { return fmt.Sprint("socket ", s.id) }
func (s *socket) held() bool     { return s.lease != nil }
func (s *socket) idle() bool     { return s.ready && !s.held() && !s.closed }

func (s *socket) SetReadDeadline(t time.Time) error { return s.SetDeadline(t) }

func (s *socket) SetDeadline(time.Time) error {
	s.ledger.lock.Lock()
	defer s.ledger.lock.Unlock()

	if s.closed {
		return net.ErrClosed
	}
	return nil
}

func (s *socket) Read([]byte) (int, error) {
	s.ledger.lock.Lock()
	defer s.ledger.lock.Unlock()

	switch {
	case s.closed:
		return 0, net.ErrClosed
	case s.spoiled == pool.ReasonStray:
		return 1, nil
	case s.spoiled == pool.ReasonPeerClosed:
		return 0, io.EOF
	}
	return 0, os.ErrDeadlineExceeded
}

func (s *socket) Close() error {
	s.ledger.lock.Lock()
	defer s.ledger.lock.Unlock()

	if s.idle() {
		s.reasons = s.ledger.reasonsToClose(s)
	}
	s.closed = true
	return nil
}

// await blocks a hook until the program answers it. The caller holds the lock. ok reports whether the
// dial goes on to its next phase.
func (l *ledger) await(d *dial) (ok bool, err error) {
	d.caller = d.ctx.Value(callerKey{}).(*caller)
	d.caller.served = true
	d.answer = make(chan error)
	l.dials = append(l.dials, d)
	defer func() { l.dials = slices.DeleteFunc(l.dials, func(other *dial) bool { return other == d }) }()

	if l.slots() > l.options.Size {
		l.fault("%d sockets and dials exceed Size", l.slots())
	}

	l.lock.Unlock()
	select {
	case err = <-d.answer:
	case <-d.ctx.Done():
		err = context.Cause(d.ctx)
	}
	l.lock.Lock()

	interrupted := err == context.Canceled || err == context.DeadlineExceeded || l.closed
	if err != nil && !interrupted {
		d.caller.failure = &pool.DialError{Addr: d.addr, Phase: d.phase, Err: err}
		l.dialFailures[d.phase]++
		l.failed = true
	}
	if err == nil || err == errBoom || !d.caller.stubborn {
		return err == nil, err
	}

	l.lock.Unlock()
	err = <-d.answer
	l.lock.Lock()
	return false, err
}

func (l *ledger) find(ctx context.Context, failed bool) (string, error) {
	l.lock.Lock()
	defer l.lock.Unlock()

	// A dial that takes over the slot of a failed one can start before that failure is recorded.
	immediate := ctx.Value(callerKey{}).(*caller).step == l.steps

	// A caller that detaches can hand back a late dial at any time, which counts as a failure too.
	late := l.late || slices.ContainsFunc(l.callers, (*caller).mayDetach)
	if immediate && failed != l.failed && !(failed && late) {
		l.fault("Find receives failed = %v", failed)
	}

	l.started++
	addr, order := l.primary, 2*l.steps+1
	ok, err := l.await(&dial{ctx: ctx, phase: pool.PhaseFind})
	if ok {
		l.recordMove(order, addr, false)
	}
	return addr, err
}

func (l *ledger) connect(ctx context.Context, _, addr string) (net.Conn, error) {
	l.lock.Lock()
	defer l.lock.Unlock()

	d := &dial{ctx: ctx, phase: pool.PhaseConnect, addr: addr}
	if l.options.Find == nil {
		l.started++
	}
	if _, err := l.await(d); err != nil {
		return nil, err
	}

	l.created++
	s := &socket{ledger: l, id: l.created, addr: addr, dialer: d.caller, created: time.Now()}
	if l.options.MaxAge > 0 {
		s.expires = s.created.Add(l.options.MaxAge)
	}
	l.sockets = append(l.sockets, s)
	return s, nil
}

func (l *ledger) handshake(ctx context.Context, d *pool.Dial) error {
	l.lock.Lock()
	defer l.lock.Unlock()

	s := d.Conn.Conn.(*socket)
	lost := slices.Clone(l.lost)
	l.checkFence(s, d)

	ok, err := l.await(&dial{ctx: ctx, phase: pool.PhaseHandshake, addr: s.addr, socket: s})
	if err == nil {
		d.Conn.Session = s
		l.lost = slices.DeleteFunc(l.lost, func(other *socket) bool { return slices.Contains(lost, other) })
	}
	if ok {
		l.failed, l.late = false, false
		l.recordIdle(s)
		s.ready = true
	}
	return err
}

func (l *ledger) onPut(c *pool.Conn) error {
	l.lock.Lock()
	defer l.lock.Unlock()

	if l.closed || c.Broken() {
		l.fault("OnPut is called for a closed pool or a broken connection")
	}
	return c.Conn.(*socket).onPut
}

// call runs Lease for c.
func (l *ledger) call(ctx context.Context, c *caller) {
	conn, err := l.pool.Lease(ctx)
	c.cancel()

	l.lock.Lock()
	defer l.lock.Unlock()
	c.returned = true
	l.late = l.late || c.detaches
	if err != nil {
		l.note("  caller %d fails: %v", c.id, err)
		l.checkLeaseError(c, err)
		return
	}

	s := conn.Conn.(*socket)
	l.note("  caller %d has %v", c.id, s)
	if s.dialer != c {
		l.reuses++
		l.checkReuse(s)
	}

	c.served = true
	s.lease, s.dialer = conn, nil
	conn.AfterRenew(func() {
		l.lock.Lock()
		defer l.lock.Unlock()
		s.renewed = true
	})
}

// recordIdle starts the idle time of s, which does not count as idle yet.
func (l *ledger) recordIdle(s *socket) {
	s.idleSince, s.idleFor = time.Now(), l.options.IdleTimeout
	if l.options.MaxIdle > 0 && count(l.sockets, (*socket).idle) >= l.options.MaxIdle {
		s.idleFor = min(s.idleFor, 500*ms)
	}
}

func (l *ledger) recordPut(s *socket) {
	hook := l.options.OnPut != nil && !l.closed
	switch {
	case s.lease.Broken():
		l.condemn(s, errBoom, false)
	case hook && s.onPut != nil:
		l.condemn(s, s.onPut, false)
	case s.handoff && !hook:
		s.condemned = pool.ReasonHandoff
	case len(s.lease.Unread) > 0:
		s.condemned = pool.ReasonStray
	case s.aborted:
		s.condemned = pool.ReasonUnfit
	}

	s.handoff = false
	l.recordIdle(s)
	l.recordEnd(s)
}

func (l *ledger) recordRemove(s *socket, why error) {
	if why != nil && why != context.Canceled && why != context.DeadlineExceeded {
		l.failed = true
	}
	l.condemn(s, why, s.lease.Broken())
	l.recordEnd(s)
}

func (l *ledger) recordEnd(s *socket) {
	l.ended = append(l.ended, s.lease)
	s.lease = nil
	if s.aborted {
		s.reasons = []pool.Reason{s.condemned}
	}
}

// condemn records that s must be closed because of the error why, and whether its session is lost.
func (l *ledger) condemn(s *socket, why error, broken bool) {
	switch why {
	case nil:
		s.condemned = pool.ReasonClean
	case io.EOF, syscall.ECONNRESET, syscall.EPIPE:
		s.condemned, s.peerClosed = pool.ReasonPeerClosed, true
	default:
		s.condemned = pool.ReasonFailed
	}

	orderly := (why == nil || why == io.EOF) && !broken
	if !orderly && !l.closed {
		l.lost = append(l.lost, s)
	}
}

// recordMove applies a report of the primary's address, unless a report that began later is known.
func (l *ledger) recordMove(order int, addr string, abort bool) {
	if order < l.addrOrder {
		return
	}
	l.addrOrder = order
	if addr == l.addr {
		return
	}

	l.addr, l.moved = addr, true
	for _, s := range l.sockets {
		if s.held() && s.addr != addr {
			s.handoff = true
			s.aborted = s.aborted || abort
		}
	}
}
