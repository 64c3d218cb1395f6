package node

import (
	"context"
	"errors"
	"io"
	"sync"
	"syscall"
	"time"

	"github.com/hashicorp/raft"

	"github.com/fdengine/fullduplex/internal/ctxtime"
	"github.com/fdengine/fullduplex/jobs/internal/peer"
	"github.com/fdengine/fullduplex/jobs/wire"
)

// transferTimeout bounds each of the two steps of a handover: draining the accepted entries, and
// transferring leadership.
const transferTimeout = 3 * time.Second

// suspend refuses new requests until the returned function is called.
func (n *Node) suspend() (resume func()) {
	n.suspended.Add(1)
	n.observeClock(true) // takes the proposer lock, to wait for a proposal already in progress
	n.o.Changed()
	return func() {
		n.suspended.Add(-1)
		n.o.Changed()
	}
}

// drain waits until the accepted entries are applied.
func (n *Node) drain() error {
	ctx, cancel := context.WithTimeout(n.ctx, transferTimeout)
	defer cancel()
	return await(ctx, n.raft.Load().Barrier(transferTimeout))
}

// transfer hands leadership to the voter with the highest applied index, since that voter can start
// serving soonest.
func (n *Node) transfer() error {
	answers := n.surveyMembers(n.ctx, surveyTimeout)
	var to raft.Server
	for _, s := range n.voters() {
		if a, ok := answers[s.ID]; ok && !a.Unfit && s.ID != n.id() && a.Applied >= answers[to.ID].Applied {
			to = s
		}
	}
	if to.ID == "" {
		return errors.New("no other voter can take over")
	}
	// Raft rejects entries during a transfer, and accepts later ones if the transfer fails. That
	// would leave a gap in a client's pipeline, so suspend and drain first.
	defer n.suspend()()
	if err := n.drain(); err != nil {
		return err
	}
	return await(n.ctx, n.raft.Load().LeadershipTransferToServer(to.ID, to.Address))
}

// leader returns the address of the current leader, or "" if this node knows of none.
func (n *Node) leader() string {
	r := n.raft.Load()
	if r == nil || n.transport.Resigned(r.CurrentTerm()) {
		return ""
	}
	addr, _ := r.LeaderWithID()
	return string(addr)
}

// hangup is called when a connection from another node has closed.
func (n *Node) hangup(from string) {
	if from != "" && from == n.leader() {
		select {
		case n.hangups <- from:
		default:
		}
	}
}

// watchLeader starts an election without waiting for the timeout when the leader's process is gone.
func (n *Node) watchLeader() {
	for {
		select {
		case addr := <-n.hangups:
			n.campaignIfGone(addr)
		case <-n.ctx.Done():
			return
		}
	}
}

func (n *Node) campaignIfGone(leader string) {
	ctx, cancel := context.WithTimeout(n.ctx, time.Second)
	defer cancel()
	r := n.raft.Load()
	term := r.CurrentTerm()
	if n.leader() != leader || !n.Joined() || !n.gone(ctx, leader) {
		return
	}
	for _, s := range n.voters() { // stagger the campaigns to avoid a split vote
		if s.ID == n.id() {
			break
		}
		if string(s.Address) != leader {
			ctxtime.Sleep(ctx, 100*time.Millisecond)
		}
	}
	if int64(r.LastIndex())-n.machine.applied.Load() > maxLag {
		ctxtime.Sleep(ctx, 300*time.Millisecond) // this node is still applying its log, so let another that could serve sooner go first
	}
	// Campaign skips the pre-vote, so a quorum must confirm that the leader is gone. One bad link
	// must not start an election.
	if !n.goneForQuorum(ctx, leader) || n.leader() != "" && r.CurrentTerm() != term {
		return
	}
	n.o.Log.Info("the leader is gone; starting an election", "addr", n.o.Addr, "gone", leader)
	n.transport.Campaign()
}

// gone reports whether the given leader has exited or stepped down, and this node knows of no other
// leader.
func (n *Node) gone(ctx context.Context, leader string) bool {
	if known := n.leader(); known != leader {
		return known == ""
	}
	i, err := n.client().Who(ctx, leader)
	if err == nil {
		return i.Leader != leader
	}
	return errors.Is(err, syscall.ECONNREFUSED) || errors.Is(err, syscall.ECONNRESET) || errors.Is(err, io.EOF)
}

func (n *Node) goneForQuorum(ctx context.Context, leader string) bool {
	ctx, cancel := context.WithCancel(ctx)
	var wg sync.WaitGroup
	defer wg.Wait()
	defer cancel()
	voters := n.voters()
	answers := make(chan error, len(voters))
	for _, s := range voters {
		if s.ID == n.id() {
			answers <- nil
			continue
		}
		wg.Go(func() { answers <- n.client().Call(ctx, string(s.Address), peer.Gone, leader) })
	}
	votes := 0
	for range voters {
		if err := <-answers; err == nil || errors.Is(err, wire.NoMaster) { // a node that has not started Raft has no leader either
			votes++
			if votes > len(voters)/2 {
				return true
			}
		}
	}
	return false
}
