package pool

import "maps"

// Stats is a snapshot of a pool. The counts of uint64 only grow; zero ones are left out of the
// maps.
type Stats struct {
	Open    int // connections and dials, at most Options.Size: Idle + Leased
	Idle    int
	Leased  int // with holders, or being dialed or examined for a Lease
	Waiting int // Leases that wait because Size connections are out
	Fences  int // sessions that the next handshake has to fence

	Dials        uint64            // started
	DialFailures map[Phase]uint64  // without those that their caller or Close ended
	Reuses       uint64            // leases of an idle connection
	Removed      map[Reason]uint64 // connections closed after they had been lent
	Ignored      uint64            // Puts and Removes of what was not on lease: faults of a caller
}

// Reason is why a connection was closed.
type Reason string

const (
	ReasonClean      Reason = "clean"       // Remove without an error
	ReasonFailed     Reason = "failed"      // Remove with an error, or OnPut failed; the session is fenced
	ReasonPeerClosed Reason = "peer closed" // the peer closed or reset it; see Leaser.Remove for fencing
	ReasonHandoff    Reason = "handoff"     // marked for handoff, and no OnPut to do it
	ReasonMoved      Reason = "moved"       // idle, and its role is served elsewhere now
	ReasonStray      Reason = "stray bytes" // bytes to read that no command asked for
	ReasonUnfit      Reason = "unfit"       // it takes no deadline, or cannot be examined while idle
	ReasonIdle       Reason = "idle"        // IdleTimeout
	ReasonAge        Reason = "age"         // MaxAge, or Expire
	ReasonFence      Reason = "fence"       // idle, replaced by a dial that fences
	ReasonClosed     Reason = "pool closed"
)

// Stats returns a consistent snapshot.
func (p *Pool) Stats() Stats {
	p.mu.Lock()
	defer p.mu.Unlock()
	s := p.mu.counts
	s.DialFailures, s.Removed = maps.Clone(s.DialFailures), maps.Clone(s.Removed)
	s.Open, s.Idle, s.Leased = p.mu.open, len(p.mu.idle), p.mu.open-len(p.mu.idle)
	s.Waiting, s.Fences = p.mu.waiters.Len(), len(p.mu.fences)
	return s
}
