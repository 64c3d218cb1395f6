// Package transport carries Raft's RPCs between nodes. It wraps raft.NetworkTransport to bind each
// connection to a node id, and to record what followers acknowledge, which Raft does not expose.
package transport

import (
	"context"
	"io"
	"net"
	"os"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/go-hclog"
	"github.com/hashicorp/raft"
)

// Options of a Transport. All are required.
type Options struct {
	Addr          string
	Raft          func() *raft.Raft // returns nil until Raft has started
	Dial          func(ctx context.Context, node, addr string) (net.Conn, error)
	Hangup        func(from string)     // an incoming connection has closed; must not block
	SnapshotIndex func() uint64         // of this node
	Fill          func(*raft.Log) error // loads the data of an entry that has none
	Logger        hclog.Logger
}

// Transport is a raft.Transport.
type Transport struct {
	*raft.NetworkTransport
	o            Options
	streams      *streams
	inbox        chan raft.RPC
	leaderCommit atomic.Uint64
	wg           sync.WaitGroup
	mu           struct {
		sync.Mutex
		term      uint64 // to which followers belongs
		followers map[raft.ServerID]Progress
		changed   chan struct{} // closed at the next reply; nil while nobody waits
	}
}

const (
	poolSize   = 3 // idle connections per node
	rpcTimeout = 10 * time.Second
)

// New starts a Transport.
func New(o Options) *Transport {
	t := &Transport{o: o, streams: newStreams(o), inbox: make(chan raft.RPC, 1)}
	t.NetworkTransport = raft.NewNetworkTransportWithConfig(&raft.NetworkTransportConfig{
		Stream: t.streams, MaxPool: poolSize, Timeout: rpcTimeout, Logger: o.Logger,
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

// Campaign starts an election now, with the request by which a leader transfers leadership.
func (t *Transport) Campaign() {
	t.deliver(unanswered(raft.RPC{Command: &raft.TimeoutNowRequest{RPCHeader: header}}))
}

// AppendEntries implements raft.Transport.
func (t *Transport) AppendEntries(id raft.ServerID, addr raft.ServerAddress, q *raft.AppendEntriesRequest,
	a *raft.AppendEntriesResponse) error {
	if err := t.fill(q); err != nil {
		return err
	}
	sent := time.Now()
	err := t.NetworkTransport.AppendEntries(id, target(id, addr), q, a)
	var match uint64
	if err == nil && a.Success {
		match = lastIndex(q)
	}
	if err == nil && a.Term != q.Term {
		t.record(id, q.Term, sent, 0, errLaterTerm)
	} else {
		t.record(id, q.Term, sent, match, err)
	}
	if err != nil && lastIndex(q) != 0 {
		t.awaitContact(id, q.Term)
	}
	return err
}

// maxBatch is the data after which a request takes no more entries, so that it crosses a slow link
// within the timeout.
const maxBatch = 2 << 20

// fill loads the entries that fit in the request, and drops the rest. Raft continues after the last
// entry that remains.
func (t *Transport) fill(q *raft.AppendEntriesRequest) error {
	size := 0
	for i, l := range q.Entries {
		if err := t.o.Fill(l); err != nil {
			return err
		}
		if size += len(l.Data); size >= maxBatch {
			q.Entries = q.Entries[:i+1]
			break
		}
	}
	return nil
}

// lastIndex is 0 for a heartbeat.
func lastIndex(q *raft.AppendEntriesRequest) uint64 { return q.PrevLogEntry + uint64(len(q.Entries)) }

// InstallSnapshot implements raft.Transport.
func (t *Transport) InstallSnapshot(id raft.ServerID, addr raft.ServerAddress, q *raft.InstallSnapshotRequest,
	a *raft.InstallSnapshotResponse, data io.Reader) error {
	err := t.NetworkTransport.InstallSnapshot(id, target(id, addr), q, a, data)
	if err != nil {
		t.record(id, q.Term, time.Time{}, 0, err)
		t.awaitContact(id, q.Term)
	}
	return err
}

// skipDead repeats an idempotent RPC past pooled connections to a process that has since
// restarted. Each would otherwise cost an election timeout.
func skipDead(rpc func() error) (err error) {
	for range poolSize + 1 {
		if err = rpc(); err == nil || os.IsTimeout(err) {
			break
		}
	}
	return err
}

// RequestVote implements raft.Transport.
func (t *Transport) RequestVote(id raft.ServerID, addr raft.ServerAddress, q *raft.RequestVoteRequest,
	a *raft.RequestVoteResponse) error {
	return skipDead(func() error { return t.NetworkTransport.RequestVote(id, target(id, addr), q, a) })
}

// RequestPreVote implements raft.WithPreVote.
func (t *Transport) RequestPreVote(id raft.ServerID, addr raft.ServerAddress, q *raft.RequestPreVoteRequest,
	a *raft.RequestPreVoteResponse) error {
	return skipDead(func() error { return t.NetworkTransport.RequestPreVote(id, target(id, addr), q, a) })
}

// TimeoutNow implements raft.Transport.
func (t *Transport) TimeoutNow(id raft.ServerID, addr raft.ServerAddress, q *raft.TimeoutNowRequest,
	a *raft.TimeoutNowResponse) error {
	return t.NetworkTransport.TimeoutNow(id, target(id, addr), q, a)
}
