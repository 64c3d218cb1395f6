package transport

import (
	"io"
	"time"

	"github.com/hashicorp/raft"
)

// Consumer implements raft.Transport.
func (t *Transport) Consumer() <-chan raft.RPC { return t.inbox }

// SetHeartbeatHandler declines Raft's fast path, which changes term and role concurrently with the
// main loop: a deposed leader could then append an entry under its successor's term.
func (t *Transport) SetHeartbeatHandler(func(raft.RPC)) {}

// heartbeat answers at once when no state has to change, so that a slow disk causes no election.
func (t *Transport) heartbeat(rpc raft.RPC) {
	r, term := t.o.Raft(), rpc.Command.(*raft.AppendEntriesRequest).Term
	if r == nil || r.State() != raft.Follower || r.CurrentTerm() != term {
		t.deliver(rpc)
		return
	}
	// Raft ignores both LastLog and NoRetryBackoff in a success, and never sets the latter in one.
	// Here it marks LastLog as the work counter.
	rpc.Respond(&raft.AppendEntriesResponse{RPCHeader: header, Term: term, Success: true, NoRetryBackoff: true, LastLog: t.work()}, nil)
	select {
	case t.inbox <- unanswered(rpc): // resets the election timer
	default:
	}
}

// maxDiskWait is the time after which a disk operation stops the work counter.
const maxDiskWait = time.Second

// work returns a counter that changes while this node receives entries, applies them or installs a
// snapshot. It stands still while the node waits for its link or its disk, even if the leader's
// retries keep arriving.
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

// watchSnapshot sets t.installing from Raft's first read until its reply, except during reads.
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

// watchedReader is the data of a snapshot. Raft's main loop reads it without a deadline, and can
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

// adjust corrects deviations of the library from the Raft algorithm.
func (t *Transport) adjust(rpc raft.RPC) {
	switch q := rpc.Command.(type) {
	case *raft.AppendEntriesRequest:
		t.noteCommit(q)
		// Entries after those of this request may be stale, and must not be committed.
		q.LeaderCommitIndex = min(q.LeaderCommitIndex, lastIndex(q))
		// What the snapshot covers is committed, so it matches the leader's log. The library would
		// look for it in the local log, and reject the request.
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

// admitCandidate lets the logs decide a vote. The library rejects a candidate that is no voter in
// the local membership, so a node that missed a promotion could never elect the promoted one, nor
// be elected by it. The id serves only that check; votes are recorded by address.
func (t *Transport) admitCandidate(h *raft.RPCHeader, last uint64) {
	if r := t.o.Raft(); r != nil && last != r.LastIndex() {
		for _, s := range r.GetConfiguration().Configuration().Servers {
			if s.Suffrage == raft.Voter {
				h.ID = []byte(s.ID)
			}
		}
	}
}
