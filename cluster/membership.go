package cluster

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"
)

// An address does not identify a server: after a node dies, its address may be given to a node of
// another deployment. The functions here keep such a node from overriding the known ones.

var errForeign = fmt.Errorf("%w: the server belongs to another deployment", ErrClusterNotReady)

// HasNode reports whether a master or replica has that ID.
func (t Topology) HasNode(id string) bool {
	return id != "" && slices.ContainsFunc(t.shards, func(s Shard) bool {
		return slices.ContainsFunc(s.Nodes, func(n Node) bool { return n.ID == id })
	})
}

// related reports whether other can be a view of the same cluster: they have a node in common, or t
// has no IDs to compare.
func (t Topology) related(other Topology) bool {
	return len(t.shards) == 0 || t.shards[0].Nodes[0].ID == "" || slices.ContainsFunc(other.shards, func(s Shard) bool {
		return slices.ContainsFunc(s.Nodes, func(n Node) bool { return t.HasNode(n.ID) })
	})
}

// addrs returns the addresses of all nodes.
func (t Topology) addrs() (addrs []string) {
	for _, s := range t.shards {
		addrs = append(addrs, s.Addrs()...)
	}
	return addrs
}

// replacement returns the topology of a cluster that has replaced old, after a round that asked the
// seeds and the known nodes and found no member. all[i] is the answer of addrs[i].
//
// It is adopted at once if it answers at a majority of the known addresses, or at a seed that was
// no node's address while all known nodes refuse. Any other seed may be a single reused address, so
// the known nodes get 30 s to come back.
func (r *Refresher) replacement(old Topology, addrs []string, all []said[Topology]) (next Topology, ok bool) {
	known := old.addrs()
	silent := slices.ContainsFunc(all, func(s said[Topology]) bool {
		return errors.Is(s.err, errSilent) || errors.Is(s.err, context.DeadlineExceeded)
	})
	for i, s := range all {
		if !errors.Is(s.err, errForeign) || s.answer.covered == 0 {
			continue
		}
		votes := 0
		for j, other := range all {
			if slices.Contains(known, addrs[j]) && errors.Is(other.err, errForeign) && s.answer.related(other.answer) {
				votes++
			}
		}
		seed := slices.Contains(r.o.Seeds, addrs[i])
		if 2*votes > min(len(known), MaxAddrs) || seed && votes == 0 && !silent {
			return s.answer, true
		}
		if seed {
			next, ok = s.answer, true
		}
	}
	return next, r.foreign.believe(ok, 30*time.Second) && ok
}

// rejectForeign turns the answers of Sentinels of another deployment into errors. Such a Sentinel
// names another master and none of our Sentinels. It counts only when none of ours answers, and it
// and its like are a majority of the configured ones. all[i] is the answer of addrs[i].
func (s *Sentinel) rejectForeign(addrs []string, all []said[Master]) {
	found, _ := answers(all)
	masters, group := s.masters, s.group
	if len(masters) == 0 { // at the start the majority defines the deployment
		votes := map[string]int{}
		for _, m := range found {
			if votes[m.Addr]++; 2*votes[m.Addr] > len(found) {
				masters, group = []string{m.Addr}, m.Sentinels
			}
		}
	}
	ours := func(m Master) bool {
		return len(group) == 0 || slices.Contains(masters, m.Addr) ||
			slices.ContainsFunc(m.Sentinels, func(addr string) bool { return slices.Contains(group, addr) })
	}
	configured, _ := answers(all[:len(s.o.Sentinels)])
	rebuilt := !slices.ContainsFunc(found, ours) && 2*len(configured) > len(s.o.Sentinels)
	var next []string
	for i, a := range all {
		switch {
		case a.err != nil:
		case !rebuilt && !ours(a.answer):
			all[i].err = fmt.Errorf("%s: %w", addrs[i], errForeign)
		case len(a.answer.Sentinels) > 0:
			next = append(append(next, addrs[i]), a.answer.Sentinels...)
		}
	}
	if len(next) > 0 || rebuilt {
		s.group = next
	}
}

// continues reports whether s comes from the last known primary, or a server that has its data.
func (m *Masters) continues(s said[Role]) bool {
	return s.err == nil && slices.ContainsFunc(s.answer.Lineage[:], func(id string) bool {
		return id != "" && slices.Contains(m.lineage[:], id)
	})
}

// rejectForeign turns the answers of unrelated servers into errors as long as a related one answers.
// A server that a related replica synchronizes with is not foreign: that is how a restart looks.
func (m *Masters) rejectForeign(all []said[Role]) {
	if !slices.ContainsFunc(all, m.continues) {
		return
	}
	serving := slices.ContainsFunc(all, func(s said[Role]) bool { return m.continues(s) && s.answer.Primary })
	// An operator who demotes the primary itself has chosen to leave it.
	i := slices.Index(m.o.Addrs, *m.known.Load())
	if !serving && i >= 0 && m.continues(all[i]) {
		return
	}
	for i, s := range all {
		followed := !serving && slices.ContainsFunc(all, func(r said[Role]) bool {
			return m.continues(r) && r.answer.Master == m.o.Addrs[i] && (!r.answer.LinkDown || s.answer.SyncPending)
		})
		if s.err == nil && s.answer.Lineage != [3]string{} && !m.continues(s) && !followed {
			all[i].err = fmt.Errorf("%s: %w", m.o.Addrs[i], errForeign)
		}
	}
	// A replica may know the rejected server by an address that is not listed.
	if slices.ContainsFunc(all, func(s said[Role]) bool { return errors.Is(s.err, errForeign) && !s.answer.SyncPending }) {
		for i, s := range all {
			if s.answer.LinkDown {
				all[i].answer.Master = ""
			}
		}
	}
}
