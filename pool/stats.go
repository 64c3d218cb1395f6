package pool

import "maps"

// Stats is a snapshot of a pool. The int fields are current values, and the uint64 fields are
// cumulative counters. The maps omit counters that are zero.
type Stats struct {
	Open    int // connections and dials: Idle + Leased, at most Options.Size
	Idle    int // connections available for reuse
	Leased  int // connections that are leased, or being dialed or checked for a Lease call
	Waiting int // Lease calls that are waiting because the pool is full
	// Fences is the number of failed connections whose requests the server might still run. To
	// prevent that, the next new connection kills them on the server (see [Dial.Fence]).
	Fences int

	Dials        uint64            // dials started
	DialFailures map[Phase]uint64  // failed dials by phase; excludes ones canceled by ctx or Close
	Reuses       uint64            // Lease calls that reused an idle connection
	Removed      map[Reason]uint64 // closed connections by reason; excludes failed dials
	Ignored      uint64            // Put and Remove calls without an active lease (caller bugs)
}

// Reason is why a connection was closed.
type Reason string

const (
	// ReasonClean means that Remove was called with a nil error.
	ReasonClean Reason = "clean"
	// ReasonFailed means that Remove was called with an error, OnPut failed, or Put received a
	// connection marked broken. The session is fenced (see [Dial.Fence]).
	ReasonFailed Reason = "failed"
	// ReasonPeerClosed means that the peer closed or reset the connection. [Leaser.Remove]
	// describes when the session is fenced.
	ReasonPeerClosed Reason = "peer closed"
	// ReasonHandoff means that [Conn.MarkHandoff] was called and the pool has no OnPut hook.
	ReasonHandoff Reason = "handoff"
	// ReasonMoved means that a failover or [Pool.Evict] made the connection obsolete.
	ReasonMoved Reason = "moved"
	// ReasonStray means that the connection had unread bytes while no command awaited a reply.
	ReasonStray Reason = "stray bytes"
	// ReasonUnfit means that the connection's deadlines could not be cleared, or that it could not
	// be checked for pending data before reuse.
	ReasonUnfit Reason = "unfit"
	// ReasonIdle means that the connection was idle for Options.IdleTimeout, or exceeded the limit
	// Options.MaxIdle.
	ReasonIdle Reason = "idle"
	// ReasonAge means that the connection reached [Conn.Expires] or was expired by [Pool.Expire].
	ReasonAge Reason = "age"
	// ReasonFence means that an idle connection was closed to make room for a new one, whose
	// handshake must kill the session of a failed connection.
	ReasonFence Reason = "fence"
	// ReasonClosed means that the pool was closed.
	ReasonClosed Reason = "pool closed"
)

// Stats returns a consistent snapshot.
func (p *Pool) Stats() Stats {
	p.mu.Lock()
	defer p.mu.Unlock()
	s := p.mu.counts
	s.DialFailures, s.Removed = maps.Clone(s.DialFailures), maps.Clone(s.Removed)
	s.Open = p.mu.open
	s.Idle = len(p.mu.idle)
	s.Leased = p.mu.open - len(p.mu.idle)
	s.Waiting, s.Fences = p.mu.waiters.Len(), len(p.mu.fences)
	return s
}
