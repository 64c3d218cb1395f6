package node

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"strings"
	"time"

	"github.com/hashicorp/raft"

	"github.com/fdengine/fullduplex/internal/ctxtime"
	"github.com/fdengine/fullduplex/jobs/internal/peer"
	"github.com/fdengine/fullduplex/jobs/internal/transport"
)

// maxLag is the number of entries by which a member may trail before it counts as lagging. Only
// non-leaders use it; the leader measures lag in time.
const maxLag = 1000

// Follower is another member as the leader sees it.
type Follower struct {
	Addr      string
	Voter     bool
	Reachable bool
	Lagging   bool
	Lag       uint64 // log entries that it has not acknowledged to this leader
	Err       error  // error of the latest request to the follower
	Stalled   bool   // replication to it makes no progress, even if it answers heartbeats
}

func (f Follower) state() peer.State {
	switch {
	case !f.Reachable:
		return peer.Unreachable
	case f.Lagging:
		return peer.Lagging
	}
	return peer.OK
}

// Followers returns the replication status of the other members, or nil if this node is not the
// leader.
func (n *Node) Followers() (all []Follower) {
	r, term := n.raft.Load(), n.leading.Load()
	if !n.leads(term) {
		return nil
	}
	for _, s := range n.servers() {
		if p, last := n.transport.Progress(s.ID, term), r.LastIndex(); s.ID != n.id() {
			all = append(all, Follower{
				Addr: string(s.Address), Voter: s.Suffrage == raft.Voter, Lag: last - min(last, p.Match), Err: p.Err,
				Reachable: p.Err == nil && time.Since(p.Contact) < time.Second+n.o.Failover,
				Lagging:   p.Match < last && time.Since(p.Current) > transport.MaxDelay,
				Stalled:   n.followerStalled(s.ID, term),
			})
		}
	}
	return all
}

// Healthy reports whether the node has neither failed nor stopped.
func (n *Node) Healthy() bool { return n.ctx.Err() == nil }

// Ready returns nil if the node is the serving leader, or a caught-up voter with a leader.
// Otherwise the error gives the reason.
func (n *Node) Ready() error {
	if n.closing.Load() || !n.Healthy() {
		return errors.New("stopping")
	}
	if s := n.stalls.current.Load(); s != nil {
		return s
	}
	if err := n.withdrawn.Load(); err != nil {
		return *err
	}
	return n.inService()
}

// inService is like Ready, but does not check for shutdown, stalls or the certificate.
func (n *Node) inService() error {
	switch {
	case n.Term() != 0:
		return nil
	case n.leader() == "" || n.leader() == n.o.Addr || n.store.Identity().Founders > 0:
		return errors.New(cmp.Or(*n.waitReason.Load(), "electing a leader"))
	case !n.dialedLeader.Load():
		return errors.New(cmp.Or(*n.waitReason.Load(), "connecting to the leader"))
	case !n.Joined() || !n.caughtUp():
		return errors.New("catching up with the leader")
	}
	return nil
}

// caughtUp reports whether this follower has applied everything that the leader had committed at
// some point in the last transport.MaxDelay. Lag is measured in time because entries vary in size.
func (n *Node) caughtUp() bool {
	commit := n.transport.RecentCommit()
	// Raft's applied index includes entries that are still queued for the state machine. The state
	// machine's own index skips no-ops and barriers. So check both.
	return commit != 0 && n.raft.Load().AppliedIndex() >= commit && !n.store.HasChanges(uint64(n.machine.applied.Load()), commit)
}

// view returns the status of all members, which it gets by querying each one. On the leader, it
// also uses their replication progress.
func (n *Node) view(ctx context.Context) peer.View {
	byAddr, silent := n.client().Survey(ctx, n.others(addresses(n.servers())), surveyTimeout)
	answers := n.byMember(byAddr)
	v, followers := peer.View{From: n.o.Addr, Leader: n.leader()}, n.Followers()
	var last uint64
	for _, a := range answers {
		last = max(last, a.Last)
	}
	for _, s := range n.servers() {
		a, ok := answers[s.ID]
		f := Follower{Addr: string(s.Address), Reachable: ok, Lag: last - a.Last, Lagging: last-a.Last > maxLag}
		if i := slices.IndexFunc(followers, func(o Follower) bool { return o.Addr == f.Addr }); i >= 0 {
			f = followers[i]
		}
		m := peer.Member{Addr: f.Addr, ID: string(s.ID), Role: peer.Voter, State: f.state(), Lag: f.Lag, Version: a.Version}
		m.State = cmp.Or(peer.CertificateState(m.Addr, a, silent), m.State)
		if s.Suffrage != raft.Voter {
			m.Role = peer.NonVoter
		} else if m.Addr == v.Leader {
			m.Role = peer.Leader
		}
		v.Members = append(v.Members, m)
	}
	return v
}

// lastingCondition tracks how long a condition has lasted, so that a lasting condition is logged only
// once.
type lastingCondition struct {
	what     string
	since    time.Time
	reported bool
}

func (p *lastingCondition) report(what string, after time.Duration) bool {
	if what != p.what {
		*p = lastingCondition{what: what, since: time.Now()}
	}
	due := what != "" && !p.reported && time.Since(p.since) >= after
	p.reported = p.reported || due
	return due
}

// reportFollowers logs lasting changes in the followers' health.
func (n *Node) reportFollowers(ctx context.Context) {
	states, degraded := map[string]lastingCondition{}, map[string]bool{}
	for ctxtime.Sleep(ctx, 250*time.Millisecond) {
		for _, f := range n.Followers() {
			state := states[f.Addr]
			changed := state.report(string(f.state()), 500*time.Millisecond)
			states[f.Addr] = state
			if !changed {
				continue
			}
			if f.state() != peer.OK {
				n.o.Log.Warn("a member is "+string(f.state()), "member", f.Addr, "lag", f.Lag, "stalled", f.Stalled, "err", f.Err)
			} else if degraded[f.Addr] {
				n.o.Log.Info("a member is healthy again", "member", f.Addr)
			}
			degraded[f.Addr] = f.state() != peer.OK
		}
	}
}

// comparePeers warns when Options.Peers differs from the membership, which alone decides the quorum.
func (n *Node) comparePeers() {
	join := func(addrs []string) string { return strings.Join(slices.Sorted(slices.Values(addrs)), ",") }
	peers := cmp.Or(join(n.o.Peers), n.o.Addr)
	for p := (lastingCondition{}); ctxtime.Sleep(n.ctx, 250*time.Millisecond); {
		if members := join(addresses(n.servers())); p.report(members, 2*time.Second) && members != peers {
			n.o.Log.Warn("--peers differs from the membership: start the missing peers, update the flag, or use jobd member remove",
				"peers", peers, "members", members)
		}
	}
}
