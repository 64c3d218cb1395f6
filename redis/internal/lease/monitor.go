package lease

import (
	"context"
	"errors"
	"sync"
	"sync/atomic"
	"time"

	"github.com/fdengine/fullduplex/pool"
)

// ErrMasterChanged is exported as redis.ErrMasterChanged.
var ErrMasterChanged = errors.New("redis: the server is no longer the master")

const (
	// SweepEvery is the interval at which connections are checked against the topology.
	SweepEvery      = 250 * time.Millisecond
	leaseProbeEvery = time.Second
	// moveGrace is how long a connection to a demoted master stays open, so that the master can
	// answer its blocked commands. Its refusal proves that they did not run, so they can be
	// retried.
	moveGrace = time.Second
)

// leaseMonitor closes dedicated connections whose server is no longer the master. A blocked or
// subscribed connection is silent whether its server is healthy, stalled or demoted, so the monitor
// probes the server on another connection and requests a topology refresh when in doubt. It closes
// connections only after the topology has changed. Its goroutine runs while dedicated connections
// are in use.
type leaseMonitor struct {
	leases *Pool
	owned  atomic.Bool // the shard has been seen to own slots
	mu     struct {
		sync.Mutex
		running bool
		used    time.Time // when a dedicated connection was last requested
		held    map[*heldConn]struct{}
	}
}

// heldConn is a dedicated connection in use. Its fields are guarded by leaseMonitor.mu.
type heldConn struct {
	conn  *pool.Conn // nil while dialing
	since time.Time
	stale time.Time // when it was first seen to lead to a former master
}

// lease makes one attempt to get a connection, and monitors it until the returned function is
// called. The caller must be counted in the WaitGroup Pool.users.
func (m *leaseMonitor) lease(ctx context.Context) (conn *pool.Conn, release func(), err error) {
	l := m.leases
	h := &heldConn{since: time.Now()}
	m.mu.Lock()
	if !m.mu.running {
		m.mu.running, m.mu.held = true, map[*heldConn]struct{}{}
		l.users.Go(m.run)
	}
	m.mu.held[h], m.mu.used = struct{}{}, h.since
	m.mu.Unlock()
	release = func() {
		m.mu.Lock()
		defer m.mu.Unlock()
		delete(m.mu.held, h)
	}
	if conn, err = l.DialOnce(ctx); err != nil {
		release()
		return nil, nil, err
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	h.conn = conn
	return conn, release, nil
}

// stale reports whether conn leads to a former master.
func (m *leaseMonitor) stale(conn *pool.Conn) bool { return conn.ShouldHandoff() || m.retired() }

// retired reports whether the shard's client was shut down because the shard left the cluster.
func (m *leaseMonitor) retired() bool {
	l := m.leases
	return l.Shard != nil && l.Open.Err() != nil && !l.Shard.ClusterClosing()
}

// departed reports whether the shard has lost its last slot since the previous call. The shutdown
// of the shard's client shows that too, but only after the shared connection has drained.
func (m *leaseMonitor) departed() bool {
	owns := m.leases.Shard != nil && m.leases.Shard.OwnsSlots()
	return m.owned.Swap(owns) && !owns
}

func (m *leaseMonitor) run() {
	ctx, cancel := context.WithCancel(m.leases.Alive)
	targets := make(chan string)
	defer cancel()
	defer close(targets)
	if m.leases.NewProbe != nil {
		m.leases.users.Go(func() { m.probe(ctx, targets) })
	}
	tick := time.NewTicker(SweepEvery)
	defer tick.Stop()
	var probed time.Time
	for {
		expired, oldest, running := m.sweep(time.Now())
		for _, conn := range expired {
			_ = conn.Abort()
		}
		if !running {
			return
		}
		due := time.Since(oldest.since) >= leaseProbeEvery && time.Since(probed) >= leaseProbeEvery-SweepEvery/2
		if due && m.leases.NewProbe != nil {
			probed = time.Now()
			if oldest.conn == nil || !offerTarget(targets, oldest.conn.Addr()) {
				m.leases.Refresh() // cannot probe: the dial or the previous probe has not finished
			}
		}
		select {
		case <-tick.C:
		case <-ctx.Done():
		}
	}
}

func offerTarget(targets chan<- string, addr string) bool {
	select {
	case targets <- addr:
		return true
	default:
		return false
	}
}

// sweep returns the connections to close, the longest-held connection to the current master, and
// whether the monitor is still needed. oldest.conn is nil if that connection is still being dialed.
// If there is no such connection, only oldest.since is set, to now.
func (m *leaseMonitor) sweep(now time.Time) (expired []*pool.Conn, oldest heldConn, running bool) {
	departed, closed := m.departed(), m.leases.Alive.Err() != nil
	oldest.since = now
	m.mu.Lock()
	defer m.mu.Unlock()
	for h := range m.mu.held {
		if h.conn != nil && h.stale.IsZero() && (departed || m.stale(h.conn)) {
			h.conn.MarkHandoff()
			h.stale = now
		}
		switch {
		case h.stale.IsZero():
			if h.since.Before(oldest.since) {
				oldest = *h
			}
		case now.Sub(h.stale) >= moveGrace:
			expired = append(expired, h.conn)
			delete(m.mu.held, h)
		}
	}
	m.mu.running = !closed && (len(m.mu.held) > 0 || now.Sub(m.mu.used) < 2*leaseProbeEvery)
	return expired, oldest, m.mu.running
}

// probe checks the server at each address from the targets channel, and requests a topology refresh
// if a check fails.
func (m *leaseMonitor) probe(ctx context.Context, targets <-chan string) {
	p := m.leases.NewProbe()
	defer p.Close()
	for addr := range targets {
		if !p.Check(ctx, addr) && ctx.Err() == nil {
			m.leases.Refresh()
		}
	}
}
