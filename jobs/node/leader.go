package node

import (
	"context"
	"errors"
	"io"
	"syscall"
	"time"

	"github.com/hashicorp/raft"

	"github.com/fdengine/fullduplex/jobs/queue"
	"github.com/fdengine/fullduplex/jobs/wire"
)

// lead makes the node serve when it is the primary, and lets time pass for the state then.
func (n *Node) lead() {
	tick := time.NewTicker(50 * time.Millisecond)
	defer tick.Stop()
	for was := uint64(0); ; {
		var elected <-chan bool
		r := n.raft.Load()
		if r != nil {
			elected = r.LeaderCh()
		}
		select {
		case <-n.ctx.Done():
			return
		case <-elected:
		case <-tick.C:
		}
		if r == nil {
			continue
		}
		term := n.serving(r)
		if n.term.Store(term); term != was {
			was = term
			n.o.Changed()
		}
		n.watchDisk(r)
		n.save(r)
		if term != 0 && n.overdue() && !n.full.Load() {
			if _, err := n.Apply(term, nil).Wait(); err != nil {
				n.o.Log.Warn("time does not pass", "err", err)
			}
		}
	}
}

// serving returns the term in which this node is the primary, and 0 when it is not, or when it has
// not yet applied what earlier ones have acknowledged.
func (n *Node) serving(r *raft.Raft) uint64 {
	term := r.CurrentTerm()
	if r.State() != raft.Leader {
		return 0
	}
	if n.term.Load() == term {
		return term
	}
	began := time.Now()
	if err := r.Barrier(time.Minute).Error(); err != nil || r.State() != raft.Leader || r.CurrentTerm() != term {
		return 0
	}
	n.o.Log.Info("this node is the primary", "addr", n.o.Addr, "term", term, "caught up in", time.Since(began).Round(time.Millisecond))
	return term
}

func (n *Node) overdue() bool {
	n.machine.mu.RLock()
	defer n.machine.mu.RUnlock()
	return n.machine.state.Overdue(time.Now())
}

// save takes a snapshot when the log since the last one is as long as the state is large. So a node
// that starts, or becomes the primary, has little to catch up with, and the disk writes each job
// about twice.
func (n *Node) save(r *raft.Raft) {
	if !n.machine.due() || n.saving.Swap(true) {
		return
	}
	n.saves.Go(func() {
		defer n.saving.Store(false)
		if err := r.Snapshot().Error(); err != nil && !errors.Is(err, raft.ErrRaftShutdown) {
			n.o.Log.Warn("no snapshot", "err", err)
			pause(n.ctx, 10*time.Second)
		}
	})
}

// watchDisk refuses work before the disk is full, while the log can still be cleaned up, and gives
// the role to a node that has room.
func (n *Node) watchDisk(r *raft.Raft) {
	free, err := freeBytes(n.o.Dir)
	full := err == nil && free < n.o.MinFree
	if n.full.Swap(full) == full {
		return
	}
	if !full {
		n.o.Log.Info("the disk has room again", "dir", n.o.Dir)
		return
	}
	n.o.Log.Error("the disk is nearly full: nothing is accepted", "dir", n.o.Dir, "free", free, "wanted", n.o.MinFree)
	if r.State() == raft.Leader {
		n.saves.Go(func() { n.handOver(r) })
	}
}

// handOver makes another node the primary: the one whose state is furthest, as it can serve first.
func (n *Node) handOver(r *raft.Raft) {
	told, _ := n.askAll(time.Second)
	to := who{applied: -1}
	for _, w := range told {
		if w.node != n.id.Node && w.applied > to.applied {
			to = w
		}
	}
	err := errors.New("none answers")
	for _, s := range r.GetConfiguration().Configuration().Servers {
		if string(s.ID) == to.node {
			err = r.LeadershipTransferToServer(s.ID, s.Address).Error()
		}
	}
	if err != nil {
		n.o.Log.Warn("no other node takes over at once", "err", err)
	}
}

// lost is told that a connection from another node has ended. When that is the primary, and its
// process is gone, nobody has to wait until its silence is long enough: this node stands for
// election. Nodes do so one after another, so that they do not share the votes.
func (n *Node) lost(addr string) {
	r := n.raft.Load()
	leads := func() string { leader, _ := r.LeaderWithID(); return string(leader) }
	if n.ctx.Err() != nil || leads() != addr || n.standing.Swap(true) {
		return
	}
	defer n.standing.Store(false)
	ctx, cancel := context.WithTimeout(n.ctx, time.Second)
	defer cancel()
	if w, err := n.ask(ctx, addr); err == nil && w.primary == addr || err != nil && !ended(err) {
		return
	}
	for _, s := range r.GetConfiguration().Configuration().Servers {
		if string(s.ID) == n.id.Node {
			break
		}
		if string(s.Address) != addr {
			pause(ctx, 100*time.Millisecond)
		}
	}
	if int64(r.LastIndex())-n.machine.applied.Load() > 500 {
		pause(ctx, 300*time.Millisecond) // it started a moment ago: another one could serve sooner
	}
	if now := leads(); ctx.Err() != nil || now != "" && now != addr {
		return
	}
	n.o.Log.Info("the primary is gone: this node stands for election", "addr", n.o.Addr, "gone", addr)
	n.stand()
}

// stand makes raft hold an election now, by the request with which a primary hands its role over.
func (n *Node) stand() {
	header := raft.RPCHeader{ProtocolVersion: raft.ProtocolVersionMax}
	err := n.transport.TimeoutNow(raft.ServerID(n.id.Node), raft.ServerAddress(n.o.Addr), &raft.TimeoutNowRequest{RPCHeader: header}, &raft.TimeoutNowResponse{})
	if err != nil {
		n.o.Log.Warn("the election has to wait for its time", "err", err)
	}
}

// ended reports whether an error means that the machine answers and the process does not.
func ended(err error) bool {
	return errors.Is(err, syscall.ECONNREFUSED) || errors.Is(err, syscall.ECONNRESET) || errors.Is(err, io.EOF)
}

// Term returns the term in which this node is the primary and serves, or 0.
func (n *Node) Term() uint64 {
	r := n.raft.Load()
	if term := n.term.Load(); term != 0 && r.State() == raft.Leader && r.CurrentTerm() == term {
		return term
	}
	return 0
}

// Refusal is what everybody is told whose term is not this node's.
func (n *Node) Refusal() *wire.Refusal {
	r := n.raft.Load()
	if r == nil {
		why := ""
		if w := n.waits.Load(); w != nil {
			why = *w
		}
		return &wire.Refusal{Word: wire.NotReady, Retry: 100 * time.Millisecond, Text: why}
	}
	term := r.CurrentTerm()
	switch leader, id := r.LeaderWithID(); {
	case string(id) == n.id.Node || r.State() == raft.Leader:
		return &wire.Refusal{Word: wire.NotReady, Term: term, Retry: 25 * time.Millisecond, Text: "a new term begins"}
	case leader == "":
		return &wire.Refusal{Word: wire.NoMaster, Term: term, Retry: 50 * time.Millisecond}
	default:
		return &wire.Refusal{Word: wire.Redirect, Term: term, Addr: string(leader)}
	}
}

// Pending is an entry that was handed to the log.
type Pending struct {
	n      *Node
	err    error
	future raft.ApplyFuture
}

// Apply hands requests, as wire writes them, to the log, for the primary of that term. It waits
// while many are under way, and keeps nothing of requests.
func (n *Node) Apply(term uint64, requests []byte) Pending {
	if term == 0 || n.Term() != term {
		return Pending{err: n.Refusal()}
	}
	if n.full.Load() {
		return Pending{err: &wire.Refusal{Word: wire.DiskFull, Term: term, Retry: time.Second, Text: "of node " + n.o.Addr}}
	}
	entry := queue.Header{Now: time.Now(), Version: 1}.Append(appendTerm(make([]byte, 0, 16+len(requests)), term))
	return Pending{n: n, future: n.raft.Load().Apply(append(entry, requests...), 5*time.Second)}
}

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
	default:
		return nil, &wire.Refusal{Word: wire.Uncertain, Term: term(), Text: err.Error()}
	}
	switch got := p.future.Response().(type) {
	case []byte:
		return got, nil
	case *wire.Refusal:
		return nil, got
	default:
		return nil, &wire.Refusal{Word: wire.Uncertain, Term: term(), Text: "this node fails"}
	}
}

// Reading is a question whether this node is still the primary.
type Reading struct {
	n      *Node
	err    error
	future raft.Future
}

// Read begins a read in that term.
func (n *Node) Read(term uint64) Reading {
	if term == 0 || n.Term() != term {
		return Reading{err: n.Refusal()}
	}
	return Reading{n: n, future: n.raft.Load().VerifyLeader()}
}

// Do calls f with the state as it is then, which has all that was acknowledged before Read, by any
// node. f must neither change nor keep anything of it. An error is a *wire.Refusal; f was not
// called.
func (r Reading) Do(f func(*queue.State)) error {
	if r.err != nil {
		return r.err
	}
	if r.future.Error() != nil {
		return r.n.Refusal()
	}
	r.n.View(f)
	return nil
}

// View calls f like Do, with the state as this node knows it: a primary may have gone further.
func (n *Node) View(f func(*queue.State)) {
	n.machine.mu.RLock()
	defer n.machine.mu.RUnlock()
	f(n.machine.state)
}

// Nodes returns the addresses of the cluster.
func (n *Node) Nodes() (all []string) {
	if r := n.raft.Load(); r != nil {
		for _, s := range r.GetConfiguration().Configuration().Servers {
			all = append(all, string(s.Address))
		}
	}
	return all
}
