package node

import (
	"errors"
	"sync"
	"time"

	"github.com/hashicorp/raft"

	"github.com/fdengine/fullduplex/jobs/internal/queue"
	"github.com/fdengine/fullduplex/jobs/wire"
)

const (
	enqueueTimeout = 5 * time.Second
	maxStall       = time.Second // a longer jump of the leader's clock, or pause in applying entries, counts as an outage
)

// proposer timestamps log entries. Its lock is held until Raft has queued the entry, so that the
// log is in timestamp order and no later entry overtakes one that marks an outage.
type proposer struct {
	sync.Mutex
	resume  bool      // an outage has occurred, which the next entry's header must record
	clock   time.Time // latest wall clock reading, without a monotonic part
	applied int64     // applied index at the latest proposal; the since field is when that index was first seen
	since   time.Time
}

// observeLocked reads the wall clock, and notes an outage if it differs from the last reading by
// more than maxStall. The leader reads it at every tick, so such a step means that the clock jumped
// or the process was paused.
func (p *proposer) observeLocked() time.Time {
	now := wallClock().Round(0)
	p.resume = p.resume || now.Sub(p.clock).Abs() > maxStall
	p.clock = now
	return now
}

func (p *proposer) headerLocked(version int, applied int64) queue.Header {
	now := p.observeLocked()
	if stalled := applied == p.applied && time.Since(p.since) > maxStall; stalled || applied != p.applied {
		p.resume = p.resume || stalled
		p.applied = applied
		p.since = time.Now()
	}
	return queue.Header{Now: now, Version: version, Resume: p.resume}
}

// Pending is an entry that has been proposed to the log.
type Pending struct {
	n      *Node
	err    error
	future raft.ApplyFuture
}

// Apply proposes requests, encoded by package wire, as one log entry, provided that this node
// serves in the given term. The requests must be valid in [Node.Version]. Apply blocks while many
// entries are in flight, and does not retain requests. While disk space is low it refuses entries
// that contain a SUBMIT. A [Batch] enforces all [Limits] per job.
func (n *Node) Apply(term uint64, requests []byte) Pending {
	if n.full.Load() && term != 0 && n.Term() == term && hasSubmit(requests) {
		return Pending{err: &wire.Refusal{Word: wire.DiskFull, Term: term, Retry: time.Second, Text: "no disk space on node " + n.o.Addr}}
	}
	return n.propose(term, requests)
}

func (n *Node) propose(term uint64, requests []byte) Pending {
	entry := appendTerm(make([]byte, 0, 32+len(requests)), term)
	n.proposer.Lock()
	defer n.proposer.Unlock()
	abandon := *n.stalls.abandon.Load() // load before checking the term: the resign method ends the term, then replaces this channel
	if term == 0 || n.Term() != term {
		return Pending{err: n.Refusal()}
	}
	entry = n.proposer.headerLocked(n.Version(), n.machine.applied.Load()).Append(entry)
	future := n.raft.Load().Apply(append(entry, requests...), enqueueTimeout)
	n.proposer.resume = !abortOn(abandon, future)
	return Pending{n: n, future: future}
}

// Refused returns the error of an entry that Apply rejected at once, or nil.
func (p Pending) Refused() error { return p.err }

// Wait waits until the entry is applied and returns the concatenated replies. An error is a
// *wire.Refusal and applies to every request in the entry.
func (p Pending) Wait() ([]byte, error) {
	if p.err != nil {
		return nil, p.err
	}
	term := p.n.raft.Load().CurrentTerm
	switch err := p.future.Error(); {
	case err == nil:
	case errors.Is(err, raft.ErrNotLeader), errors.Is(err, raft.ErrLeadershipTransferInProgress):
		return nil, p.n.Refusal() // the entry never reached the log
	case errors.Is(err, raft.ErrEnqueueTimeout):
		return nil, &wire.Refusal{Word: wire.Busy, Term: term(), Retry: 100 * time.Millisecond}
	case errors.Is(err, raft.ErrRaftShutdown) && p.n.Healthy():
		return nil, &wire.Refusal{Word: wire.Uncertain, Term: term(), Text: "the leader made no progress and has stepped down"}
	default:
		return nil, &wire.Refusal{Word: wire.Uncertain, Term: term(), Text: err.Error()}
	}
	switch got := p.future.Response().(type) {
	case []byte:
		return got, nil
	case *wire.Refusal:
		return nil, got
	default:
		return nil, &wire.Refusal{Word: wire.Uncertain, Term: term(), Text: "this node has failed"}
	}
}
