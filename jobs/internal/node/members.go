package node

import (
	"context"
	"slices"
	"time"

	"github.com/hashicorp/raft"

	"github.com/fdengine/fullduplex/internal/ctxtime"
	"github.com/fdengine/fullduplex/jobs/internal/peer"
	"github.com/fdengine/fullduplex/jobs/wire"
)

const changeTimeout = 10 * time.Second

// servers returns the latest membership in this node's log. The caller must not modify the slice.
func (n *Node) servers() []raft.Server {
	if r := n.raft.Load(); r != nil {
		return r.GetConfiguration().Configuration().Servers
	}
	return nil
}

func (n *Node) voters() []raft.Server {
	return slices.DeleteFunc(slices.Clone(n.servers()), func(s raft.Server) bool { return s.Suffrage != raft.Voter })
}

func (n *Node) server(id raft.ServerID) (raft.Server, bool) {
	for _, s := range n.servers() {
		if s.ID == id {
			return s, true
		}
	}
	return raft.Server{}, false
}

func addresses(servers []raft.Server) (all []string) {
	for _, s := range servers {
		all = append(all, string(s.Address))
	}
	return all
}

// Nodes returns the addresses of the voting members.
func (n *Node) Nodes() []string { return addresses(n.voters()) }

// Joined reports whether the node is a voting member at its address.
func (n *Node) Joined() bool {
	s, ok := n.server(n.id())
	return ok && s.Suffrage == raft.Voter && string(s.Address) == n.o.Addr
}

// beginChange acquires the semaphore that serializes changes of membership and version. It returns
// false if ctx is done first.
func (n *Node) beginChange(ctx context.Context) bool {
	select {
	case n.changing <- struct{}{}:
		return true
	case <-ctx.Done():
		return false
	}
}

func (n *Node) endChange() { <-n.changing }

// changeMembers waits until the current membership is committed, and then calls decide. It fails
// unless this node is the leader. decide returns the future of the change that it requested, if
// any. Raft rejects that change unless prev is still the index of the latest membership.
func (n *Node) changeMembers(ctx context.Context, decide func(r *raft.Raft, prev uint64) (raft.Future, error)) error {
	if !n.beginChange(ctx) {
		return n.Refusal()
	}
	defer n.endChange()
	r, term := n.raft.Load(), n.leading.Load()
	if !n.leads(term) || await(ctx, r.Barrier(enqueueTimeout)) != nil || !n.leads(term) {
		return n.Refusal()
	}
	snapshots, err := n.store.Snapshots().List()
	if err != nil {
		return n.Refusal()
	}
	prev := n.machine.membersIndex.Load()
	for _, s := range snapshots {
		prev = max(prev, s.ConfigurationIndex)
	}
	change, err := decide(r, prev)
	if change != nil {
		if err := await(ctx, change); err != nil {
			return wire.Refuse(wire.Uncertain, "%v", err)
		}
	}
	return err
}

// admit adds a new node as a non-voter, replacing any member at its address. For an existing member
// it records the new address. admitted is set if the node has recorded that it was once a member.
func (n *Node) admit(ctx context.Context, id raft.ServerID, addr raft.ServerAddress, admitted bool) (err error) {
	// The answer from addr shows only that its earlier holders had left it. A member that gets the
	// address while this request waits may be the successor of the node that sent it.
	earlier := n.servers()
	heldEarlier := func(holder raft.ServerID) bool {
		return slices.ContainsFunc(earlier, func(s raft.Server) bool { return s.ID == holder && s.Address == addr })
	}
	info := n.info()
	if id != n.id() {
		info, err = n.client().Who(ctx, string(addr))
	}
	if err != nil {
		return wire.Refuse(wire.Invalid, "%s cannot be reached from %s: %v", addr, n.o.Addr, err)
	} else if info.Node != string(id) {
		return wire.Refuse(wire.Conflict, "another node answers at %s", addr)
	}
	replaced := int32(0)
	defer func() { n.replacing.Add(-replaced) }()
	decide := func(r *raft.Raft, prev uint64) (raft.Future, error) {
		s, listed := n.server(id)
		all := n.servers()
		holder := slices.Index(addresses(all), string(addr))
		switch {
		case s.Address == addr:
			return nil, nil
		case !listed && (admitted || n.store.WasMember(id, r.CommitIndex())):
			return nil, wire.Refuse(peer.Removed, "")
		case info.Version < n.Version():
			return nil, wire.Refuse(wire.Invalid, "the cluster has version %d and this node supports %d: upgrade it", n.Version(), info.Version)
		case holder >= 0 && (listed || all[holder].ID == n.id()):
			return nil, wire.Refuse(wire.Conflict, "%s is another member's address: check --id, or remove that member", addr)
		case holder >= 0 && !heldEarlier(all[holder].ID):
			return nil, wire.Refuse(wire.Conflict, "another node has just joined at %s", addr)
		case holder >= 0:
			n.o.Log.Warn("a new node replaces the member at its address", "member", addr)
			replaced++
			n.replacing.Add(1)
			return r.RemoveServer(all[holder].ID, prev, enqueueTimeout), nil
		}
		n.o.Log.Info("a node joins", "member", addr)
		return r.AddNonvoter(id, addr, prev, enqueueTimeout), nil // does not demote an existing voter
	}
	if err := n.changeMembers(ctx, decide); err != nil || replaced == 0 {
		return err
	}
	return n.changeMembers(ctx, decide)
}

// promote makes each non-voter a voter once it has caught up.
func (n *Node) promote(ctx context.Context, term uint64) {
	ready := func(s raft.Server) bool {
		p := n.transport.Progress(s.ID, term)
		return s.Suffrage != raft.Voter && p.Err == nil && time.Since(p.Current) < max(n.o.Failover, time.Second)
	}
	for ctxtime.Sleep(ctx, tickInterval) {
		if !slices.ContainsFunc(n.servers(), ready) {
			continue
		}
		_ = n.changeMembers(ctx, func(r *raft.Raft, prev uint64) (raft.Future, error) { // retried at the next tick
			for _, s := range n.servers() {
				if ready(s) {
					n.o.Log.Info("a member has caught up and becomes a voter", "member", s.Address)
					return r.AddVoter(s.ID, s.Address, prev, enqueueTimeout), nil
				}
			}
			return nil, nil
		})
	}
}

// remove removes a member, unless the remaining voters would have no reachable quorum. Asked to
// remove itself, the leader transfers leadership instead, and the caller retries at the new leader.
func (n *Node) remove(ctx context.Context, id raft.ServerID) error {
	answers := n.surveyMembers(ctx, surveyTimeout)
	return n.changeMembers(ctx, func(r *raft.Raft, prev uint64) (raft.Future, error) {
		target, listed := n.server(id)
		if !listed {
			return nil, nil
		}
		voters, reachable := 0, 0
		for _, s := range n.voters() {
			if s.ID == id {
				continue
			}
			voters++
			if answers[s.ID].Node != "" && !answers[s.ID].Stalled && !n.followerStalled(s.ID, n.leading.Load()) {
				reachable++
			}
		}
		switch {
		case voters == 0:
			return nil, wire.Refuse(wire.Conflict, "%s is the only voter", target.Address)
		case reachable <= voters/2:
			return nil, wire.Refuse(wire.Conflict, "without %s only %d of %d voters are reachable, which is no quorum: "+
				"start or remove the unreachable members first", target.Address, reachable, voters)
		case id == n.id():
			if err := n.transfer(); err != nil {
				return nil, wire.Refuse(wire.NotReady, "%v", err)
			}
			return nil, n.Refusal()
		}
		n.o.Log.Warn("removing a member", "member", target.Address)
		return r.RemoveServer(id, prev, enqueueTimeout), nil
	})
}
