package node

import (
	"context"
	"sync"
	"time"

	"github.com/hashicorp/raft"

	"github.com/fdengine/fullduplex/internal/ctxtime"
	"github.com/fdengine/fullduplex/jobs/internal/queue"
	"github.com/fdengine/fullduplex/jobs/internal/rules"
	"github.com/fdengine/fullduplex/jobs/wire"
)

const tickInterval = 50 * time.Millisecond

// leads reports whether this node is the leader in that term, and has not resigned.
func (n *Node) leads(term uint64) bool {
	if term == 0 {
		return false
	}
	r := n.raft.Load()
	return r.State() == raft.Leader && r.CurrentTerm() == term && !n.transport.Resigned(term)
}

// lead calls leadTerm for each term in which this node becomes the leader.
func (n *Node) lead() {
	for r := n.raft.Load(); n.nextTick(r); {
		// Before serving, wait for a Raft barrier, so that every entry that earlier leaders
		// acknowledged has been applied.
		began, term := time.Now(), r.CurrentTerm()
		if n.leads(term) && await(n.ctx, r.Barrier(enqueueTimeout)) == nil && n.leads(term) {
			n.leadTerm(r, term, time.Since(began))
		}
	}
}

func (n *Node) nextTick(r *raft.Raft) bool {
	select {
	case <-n.ctx.Done():
	case <-r.LeaderCh():
	case <-time.After(tickInterval):
	}
	return n.ctx.Err() == nil
}

func (n *Node) leadTerm(r *raft.Raft, term uint64, catchUp time.Duration) {
	ctx, cancel := context.WithCancel(n.ctx)
	var wg sync.WaitGroup
	defer wg.Wait()
	defer cancel()
	n.View(func(s *queue.State) { n.version.Store(int64(max(s.Version(), rules.Oldest))) })
	n.leading.Store(term)
	wg.Go(func() { n.promote(ctx, term) })
	wg.Go(func() { n.reportFollowers(ctx) })
	wg.Go(func() { n.watchCapacity(ctx) })
	for n.store.Identity().Founders > 0 {
		if !n.nextTick(r) || !n.leads(term) {
			return
		}
	}
	n.upgrade(ctx, 250*time.Millisecond) // upgrade before serving, so that the term's first entry can extend the leases
	wg.Go(func() {
		for n.Version() < rules.Newest && ctxtime.Sleep(ctx, 500*time.Millisecond) {
			n.upgrade(ctx, surveyTimeout)
		}
	})
	n.observeClock(true)
	n.term.Store(term)
	n.o.Changed()
	defer n.o.Changed()
	n.o.Log.Info("this node is the primary", "addr", n.o.Addr, "term", term, "caught up in", catchUp.Round(time.Millisecond))
	for live := true; live && n.leads(term); live = n.nextTick(r) {
		n.tick(term)
	}
}

// observeClock returns the current time, and whether the next log entry must be marked as following
// an outage. Passing true for outage requests that mark.
func (n *Node) observeClock(outage bool) (now time.Time, resume bool) {
	n.proposer.Lock()
	defer n.proposer.Unlock()
	now = n.proposer.observeLocked()
	n.proposer.resume = n.proposer.resume || outage
	return now, n.proposer.resume
}

// tick commits an empty entry if one is needed to fire timers, mark an outage or raise the cluster
// version.
func (n *Node) tick(term uint64) {
	refusing := n.Term() != term
	now, due := n.observeClock(refusing)
	n.View(func(s *queue.State) { due = due || s.Overdue(now) || s.Version() < n.Version() })
	if !due || refusing {
		return
	}
	if _, err := n.Apply(term, nil).Wait(); err != nil && n.Term() == term {
		n.o.Log.Warn("failed to commit a timer tick; lease expiry and delayed jobs are stalled", "err", err)
	}
}

// upgrade raises the version of new entries to the newest that every member supports.
func (n *Node) upgrade(ctx context.Context, timeout time.Duration) {
	if n.Version() == rules.Newest {
		return
	}
	answers := n.surveyMembers(ctx, timeout)
	if !n.beginChange(ctx) {
		return
	}
	defer n.endChange()
	if n.replacing.Load() > 0 { // the node that is about to be added may run an older version
		return
	}
	version := rules.Newest
	for _, s := range n.servers() {
		version = min(version, answers[s.ID].Version)
	}
	if version > n.Version() {
		n.version.Store(int64(version))
		n.o.Log.Info("cluster version set; older nodes cannot join", "version", version)
	}
}

// Version returns the cluster version of the entries that this node writes while it serves.
func (n *Node) Version() int { return int(n.version.Load()) }

// Term returns the term in which this node is the leader and accepts requests, or 0.
func (n *Node) Term() uint64 {
	if term := n.term.Load(); n.leads(term) && n.suspended.Load() == 0 && n.ctx.Err() == nil {
		return term
	}
	return 0
}

// Refusal returns the reply for a request that this node cannot serve now, such as a redirect to
// the leader.
func (n *Node) Refusal() *wire.Refusal {
	r := n.raft.Load()
	if r == nil || n.store.Identity().Founders > 0 {
		return &wire.Refusal{Word: wire.NotReady, Retry: 100 * time.Millisecond, Text: *n.waitReason.Load()}
	}
	term := r.CurrentTerm()
	switch leader, id := r.LeaderWithID(); {
	case n.transport.Resigned(term):
		return &wire.Refusal{Word: wire.NoMaster, Term: term, Retry: 50 * time.Millisecond}
	case id == n.id() || r.State() == raft.Leader:
		return &wire.Refusal{Word: wire.NotReady, Term: term, Retry: 25 * time.Millisecond, Text: "a new term begins"}
	case leader == "":
		return &wire.Refusal{Word: wire.NoMaster, Term: term, Retry: 50 * time.Millisecond}
	default:
		return &wire.Refusal{Word: wire.Redirect, Term: term, Addr: string(leader)}
	}
}
