package node

import (
	"errors"
	"sync"
	"time"

	"github.com/hashicorp/raft"

	"github.com/fdengine/fullduplex/jobs/queue"
	"github.com/fdengine/fullduplex/jobs/wire"
)

const (
	enqueueTimeout = 5 * time.Second
	maxStall       = time.Second // a longer gap in the leader's time or progress is an outage
)

// proposer stamps entries. Its lock is held until Raft has queued the entry, so that the log has
// them in the order of their stamps: no entry after an outage overtakes the one that marks it.
type proposer struct {
	sync.Mutex
	resume  bool      // the next entry marks an outage
	clock   time.Time // latest reading, without a monotonic part
	applied int64     // the applied index, and when a proposal first saw it
	since   time.Time
}

// observeLocked reads the clock. The leader does so at every tick, so a large step means that the
// clock jumped or the process was paused.
func (p *proposer) observeLocked() time.Time {
	now := wallClock().Round(0)
	p.resume = p.resume || now.Sub(p.clock).Abs() > maxStall
	p.clock = now
	return now
}

func (p *proposer) headerLocked(version int, applied int64) queue.Header {
	now := p.observeLocked()
	if stalled := applied == p.applied && time.Since(p.since) > maxStall; stalled || applied != p.applied {
		p.resume, p.applied, p.since = p.resume || stalled, applied, time.Now()
	}
	return queue.Header{Now: now, Version: version, Resume: p.resume}
}

// Pending is an entry that was handed to the log.
type Pending struct {
	n      *Node
	err    error
	future raft.ApplyFuture
}

// Apply hands requests, as wire writes them, to the log, if this node serves in that term. They
// must be valid in [Node.Version]. It blocks while many are in flight, and does not retain requests.
// While the disk is low it refuses entries with a SUBMIT; a [Batch] enforces all [Limits] per job.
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
	abandon := *n.stalls.abandon.Load() // before the check, since resign replaces it after the term has ended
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

// Wait returns the replies, one after another. An error is a *wire.Refusal and stands for each of
// them.
func (p Pending) Wait() ([]byte, error) {
	if p.err != nil {
		return nil, p.err
	}
	term := p.n.raft.Load().CurrentTerm
	switch err := p.future.Error(); {
	case err == nil:
	case errors.Is(err, raft.ErrNotLeader), errors.Is(err, raft.ErrLeadershipTransferInProgress):
		return nil, p.n.Refusal() // it never came into the log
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
