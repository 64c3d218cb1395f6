package transport

import (
	"io"
	"time"

	"github.com/hashicorp/raft"
)

// Consumer implements raft.Transport.
func (t *Transport) Consumer() <-chan raft.RPC { return t.inbox }

// SetHeartbeatHandler ignores the handler, which disables Raft's heartbeat fast path. That path
// changes term and role concurrently with the main loop, so a deposed leader could append an entry
// under its successor's term.
func (t *Transport) SetHeartbeatHandler(func(raft.RPC)) {}

// heartbeat answers a heartbeat without waiting for Raft's main loop, unless the term or role must
// change. That keeps a slow disk from causing an election.
func (t *Transport) heartbeat(rpc raft.RPC) {
	r, term := t.o.Raft(), rpc.Command.(*raft.AppendEntriesRequest).Term
	if r == nil || r.State() != raft.Follower || r.CurrentTerm() != term {
		t.deliver(rpc)
		return
	}
	// Report this node's work counter (see the work method) in LastLog, and set NoRetryBackoff to
	// show that the counter is present. Raft ignores both fields in a successful response, and
	// never sets NoRetryBackoff in one.
	rpc.Respond(&raft.AppendEntriesResponse{RPCHeader: header, Term: term, Success: true, NoRetryBackoff: true, LastLog: t.work()}, nil)
	select {
	case t.inbox <- unanswered(rpc): // resets the election timer
	default:
	}
}

// maxDiskWait is how long a disk operation may take before this node stops reporting progress to
// the leader.
const maxDiskWait = time.Second

// work returns the work counter, which changes while this node receives entries, applies them or
// installs a snapshot. The counter does not change while the node waits for the network or its
// disk, even if the leader's retries keep arriving.
func (t *Transport) work() uint64 {
	if t.o.DiskWait() <= maxDiskWait {
		if t.installing.Load() {
			t.installTicks.Add(1)
		}
		t.lastWork.Store(t.streams.received.Load() + t.installTicks.Load() + uint64(t.o.Applied()))
	}
	return t.lastWork.Load()
}

var header = raft.RPCHeader{ProtocolVersion: raft.ProtocolVersionMax}

func unanswered(rpc raft.RPC) raft.RPC {
	rpc.RespChan = make(chan raft.RPCResponse, 1)
	return rpc
}

func (t *Transport) deliver(rpc raft.RPC) {
	select {
	case t.inbox <- rpc:
	case <-t.streams.ctx.Done():
	}
}

func (t *Transport) receive() {
	for {
		select {
		case rpc := <-t.NetworkTransport.Consumer():
			if rpc.Reader != nil {
				rpc = t.watchSnapshot(rpc)
			}
			t.adjust(rpc)
			t.deliver(rpc)
		case <-t.streams.ctx.Done():
			return
		}
	}
}

// watchSnapshot wraps a snapshot RPC so that t.installing is true from Raft's first read of the
// data until its reply, except while a read is in progress.
func (t *Transport) watchSnapshot(rpc raft.RPC) raft.RPC {
	replies := make(chan raft.RPCResponse, 1)
	t.wg.Go(func() {
		select {
		case reply := <-replies:
			t.installing.Store(false)
			rpc.RespChan <- reply
		case <-t.streams.ctx.Done():
		}
	})
	return raft.RPC{Command: rpc.Command, Reader: watchedReader{rpc.Reader, t}, RespChan: replies}
}

// watchedReader reads the data of an incoming snapshot, and closes the incoming connections if a
// read takes longer than idleTimeout. Raft's main loop reads the data without a deadline, and can
// neither vote nor append meanwhile.
type watchedReader struct {
	io.Reader
	t *Transport
}

func (r watchedReader) Read(b []byte) (int, error) {
	r.t.installing.Store(false)
	defer r.t.installing.Store(true)
	defer time.AfterFunc(idleTimeout, r.t.streams.closeAccepted).Stop()
	return r.Reader.Read(b)
}

// adjust rewrites an incoming request to work around the places where hashicorp/raft deviates from
// the Raft algorithm.
func (t *Transport) adjust(rpc raft.RPC) {
	switch q := rpc.Command.(type) {
	case *raft.AppendEntriesRequest:
		t.noteCommit(q)
		// Local entries after this request's last one may be stale, and must not be committed.
		q.LeaderCommitIndex = min(q.LeaderCommitIndex, lastIndex(q))
		// Entries covered by the snapshot are committed, so they match the leader's log. Skip them,
		// because the library would look for them in the local log and reject the request.
		if covered := t.o.SnapshotIndex(); q.PrevLogEntry <= covered {
			q.Entries = q.Entries[min(covered-q.PrevLogEntry, uint64(len(q.Entries))):]
			q.PrevLogEntry, q.PrevLogTerm = 0, 0
		}
	case *raft.RequestVoteRequest:
		t.admitCandidate(&q.RPCHeader, q.LastLogIndex)
	case *raft.RequestPreVoteRequest:
		t.admitCandidate(&q.RPCHeader, q.LastLogIndex)
	}
}

// admitCandidate bypasses the library's membership check on a vote request, so that the logs decide
// the vote. The library rejects a candidate that is not a voter in the local membership. A node
// that missed a promotion could then never vote for the promoted node, nor get its vote. The bypass
// replaces the candidate's id with a known voter's, which is safe because votes are recorded by
// address.
func (t *Transport) admitCandidate(h *raft.RPCHeader, last uint64) {
	if r := t.o.Raft(); r != nil && last != r.LastIndex() {
		for _, s := range r.GetConfiguration().Configuration().Servers {
			if s.Suffrage == raft.Voter {
				h.ID = []byte(s.ID)
			}
		}
	}
}
