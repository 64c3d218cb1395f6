// Package transport carries Raft's RPCs between nodes. It wraps raft.NetworkTransport to bind each
// connection to a node id, to record what followers acknowledge, which Raft does not expose, and to
// make deadlines follow progress.
package transport

import (
	"context"
	"errors"
	"io"
	"net"
	"os"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/go-hclog"
	"github.com/hashicorp/raft"
)

// Options configures a Transport. All fields are required.
type Options struct {
	Addr          string
	Raft          func() *raft.Raft // returns nil until Raft has started
	Dial          func(ctx context.Context, node, addr string) (net.Conn, error)
	Hangup        func(from string)     // called when an incoming connection closes; must not block
	SnapshotIndex func() uint64         // last index covered by this node's snapshot
	Applied       func() int64          // index of this node's latest applied entry
	DiskWait      func() time.Duration  // how long this node has been waiting for one disk operation
	Fill          func(*raft.Log) error // loads the data of an entry that has none
	Logger        hclog.Logger
}

// Transport is a raft.Transport.
type Transport struct {
	*raft.NetworkTransport
	o            Options
	streams      *streams
	inbox        chan raft.RPC
	commits      commits
	installing   atomic.Bool   // Raft is processing a snapshot, and is not waiting for its data
	installTicks atomic.Uint64 // heartbeats answered while the installing field was true
	lastWork     atomic.Uint64 // work counter as last reported to the leader
	resigned     atomic.Pointer[resignation]
	wg           sync.WaitGroup
	mu           struct {
		sync.Mutex
		term      uint64 // the Raft term that the followers map describes
		followers map[raft.ServerID]Progress
		changed   chan struct{} // closed at the next change to the followers map; nil if there are no waiters
	}
}

const poolSize = 3 // idle connections per node

// New starts a Transport.
func New(o Options) *Transport {
	t := &Transport{o: o, inbox: make(chan raft.RPC, 1)}
	t.streams = newStreams(o, t.latestProgress)
	t.resigned.Store(&resignation{})
	t.NetworkTransport = raft.NewNetworkTransportWithConfig(&raft.NetworkTransportConfig{
		Stream: t.streams, MaxPool: poolSize, Timeout: idleTimeout, Logger: o.Logger,
		// Pipelining can deadlock: when a follower rejects a request, Raft stops reading replies
		// while it may already be waiting for room to send the next.
		MaxRPCsInFlight: 1,
	})
	t.NetworkTransport.SetHeartbeatHandler(t.heartbeat)
	t.wg.Go(t.receive)
	return t
}

// Accept takes ownership of a connection from the node at that address.
func (t *Transport) Accept(conn net.Conn, from string) { t.streams.offer(conn, from) }

// Close fails all RPCs, including those in flight.
func (t *Transport) Close() error {
	err := t.NetworkTransport.Close()
	t.wg.Wait()
	return err
}

// Campaign starts an election immediately, by delivering a TimeoutNow request as in a leadership
// transfer.
func (t *Transport) Campaign() {
	t.deliver(unanswered(raft.RPC{Command: &raft.TimeoutNowRequest{RPCHeader: header}}))
}

// AppendEntries implements raft.Transport.
func (t *Transport) AppendEntries(id raft.ServerID, addr raft.ServerAddress, q *raft.AppendEntriesRequest,
	a *raft.AppendEntriesResponse) error {
	if t.Resigned(q.Term) {
		return errResigned
	}
	if err := t.fill(q); err != nil {
		return err
	}
	sent, heartbeat := time.Now(), lastIndex(q) == 0
	if !heartbeat {
		t.update(id, q.Term, (*Progress).begin)
	}
	err := t.NetworkTransport.AppendEntries(id, target(id, addr), q, a)
	t.update(id, q.Term, func(p *Progress) {
		switch {
		case err != nil:
			p.Err = err
		case a.Term != q.Term:
			p.Err = errLaterTerm
		case a.Success:
			p.answered(sent, lastIndex(q), t.o.Raft().LastIndex())
		default:
			p.answered(sent, 0, t.o.Raft().LastIndex())
		}
		if !heartbeat {
			p.end(p.Err == nil && (a.Success || a.NoRetryBackoff)) // NoRetryBackoff means a log mismatch, which is progress too
		} else if p.Err == nil {
			p.report(a)
		}
	})
	if err != nil && !heartbeat {
		t.awaitContact(id, q.Term)
	}
	return err
}

// maxBatch is the size in bytes at which no more entries are added to a request. It bounds the
// memory that a request needs, and the data that is resent when one fails.
const maxBatch = 2 << 20

// fill loads the entries that fit in the request, and drops the rest. Raft continues after the last
// entry that remains.
func (t *Transport) fill(q *raft.AppendEntriesRequest) error {
	size := 0
	for i, l := range q.Entries {
		if err := t.o.Fill(l); err != nil {
			return err
		}
		size += len(l.Data)
		if size >= maxBatch {
			q.Entries = q.Entries[:i+1]
			break
		}
	}
	return nil
}

// lastIndex returns the index of the last entry that q covers, or 0 for a heartbeat.
func lastIndex(q *raft.AppendEntriesRequest) uint64 { return q.PrevLogEntry + uint64(len(q.Entries)) }

// InstallSnapshot implements raft.Transport.
func (t *Transport) InstallSnapshot(id raft.ServerID, addr raft.ServerAddress, q *raft.InstallSnapshotRequest,
	a *raft.InstallSnapshotResponse, data io.Reader) error {
	if t.Resigned(q.Term) {
		return errResigned
	}
	t.update(id, q.Term, (*Progress).begin)
	err := t.NetworkTransport.InstallSnapshot(id, target(id, addr), q, a, data)
	t.update(id, q.Term, func(p *Progress) {
		p.Err = err
		p.end(err == nil && a.Success)
	})
	if err != nil {
		t.awaitContact(id, q.Term)
	}
	return err
}

// retryStaleConns retries an idempotent RPC until it gets past any pooled connections to a process that
// has since restarted. Each such connection would otherwise cost an election timeout.
func retryStaleConns(rpc func() error) (err error) {
	for range poolSize + 1 {
		if err = rpc(); err == nil || os.IsTimeout(err) {
			break
		}
	}
	return err
}

// RequestVote implements raft.Transport. The voter's two disk syncs may take longer than
// idleTimeout, so a request that times out is retried while this node is still a candidate in that
// term.
func (t *Transport) RequestVote(id raft.ServerID, addr raft.ServerAddress, q *raft.RequestVoteRequest,
	a *raft.RequestVoteResponse) error {
	if t.abstains() {
		return errResigned
	}
	for {
		err := retryStaleConns(func() error { return t.NetworkTransport.RequestVote(id, target(id, addr), q, a) })
		if r := t.o.Raft(); !errors.Is(err, os.ErrDeadlineExceeded) || r == nil || r.State() != raft.Candidate || r.CurrentTerm() != q.Term {
			return err
		}
	}
}

// RequestPreVote implements raft.WithPreVote.
func (t *Transport) RequestPreVote(id raft.ServerID, addr raft.ServerAddress, q *raft.RequestPreVoteRequest,
	a *raft.RequestPreVoteResponse) error {
	if t.abstains() {
		return errResigned
	}
	return retryStaleConns(func() error { return t.NetworkTransport.RequestPreVote(id, target(id, addr), q, a) })
}

// TimeoutNow implements raft.Transport.
func (t *Transport) TimeoutNow(id raft.ServerID, addr raft.ServerAddress, q *raft.TimeoutNowRequest,
	a *raft.TimeoutNowResponse) error {
	return t.NetworkTransport.TimeoutNow(id, target(id, addr), q, a)
}
