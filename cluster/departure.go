package cluster

import (
	"errors"
	"fmt"
	"slices"
)

// A node ID does not identify a cluster: a node keeps it when it is removed from one cluster and joins
// another. The functions here keep such a node from taking the client along.

// kinship compares a topology with an earlier one.
type kinship struct {
	kept      int // nodes that both list
	masters   int // how many of those are masters in the later one
	strangers int // nodes that only the later one lists
	gone      int // nodes that only the earlier one lists
	stayed    int // the nodes that are masters in both, if they are several and most of the earlier masters
}

func (t Topology) kinship(later Topology) (k kinship) {
	wasMaster := map[string]bool{}
	for _, s := range t.shards {
		for i, n := range s.Nodes {
			wasMaster[n.name()] = i == 0
		}
	}

	for _, s := range later.shards {
		for i, n := range s.Nodes {
			master, known := wasMaster[n.name()]
			if !known {
				k.strangers++
				continue
			}
			k.kept++
			if i == 0 {
				k.masters++
			}
			if i == 0 && master {
				k.stayed++
			}
		}
	}
	k.gone = len(wasMaster) - k.kept
	if k.stayed <= max(len(t.shards)/2, 1) {
		k.stayed = 0
	}
	return k
}

// Resembles reports whether later is evidently a newer view of t's cluster, and not of one that a node of t
// has joined. Either it lists half of t's nodes and no others; of several shards, an exact half must keep most
// of the masters, because the other half may be a cluster too. Or it lists most of them and at least two,
// which also make up most of its masters. If t has no node IDs, every topology resembles it.
func (t Topology) Resembles(later Topology) bool {
	if !t.hasIDs() {
		return true
	}

	k := t.kinship(later)
	if k.strangers == 0 {
		return k.kept > k.gone || k.kept == k.gone && (k.stayed > 0 || len(t.shards) == 1)
	}
	return k.kept > max(k.gone, 1) && 2*k.masters > len(later.shards)
}

// inDoubt reports whether nodes have answered, but none with a topology that resembles old.
func inDoubt(old Topology, all []result[Topology]) bool {
	found, _ := splitResults(all)
	return len(found) > 0 && !slices.ContainsFunc(found, old.Resembles)
}

// rejectDeparted keeps the cluster that continues old, and sets the error errForeign on the answers of
// any other. all[i] is the result for addrs[i], and one of them must be a success.
//
// The cluster with the most known nodes wins. An address in r.unlisted counts as such a node. Ties go to
// the most known masters, then to the one that has kept most of the former masters, then to the most of those
// addresses, then to the fewest strangers.
func (r *Refresher) rejectDeparted(old Topology, addrs []string, all []result[Topology]) {
	var atUnlisted []Topology
	for i, s := range all {
		if hasAnswered(s) && s.answer.covered > 0 && slices.Contains(r.unlisted, addrs[i]) {
			atUnlisted = append(atUnlisted, s.answer)
		}
	}

	// While no known node is a master, the cluster may consist of replicas that old did not list.
	candidates, _ := splitResults(all)
	if !slices.ContainsFunc(candidates, func(t Topology) bool { return old.kinship(t).masters > 0 }) {
		candidates = append(candidates, atUnlisted...)
	}

	score := func(t Topology) []int {
		unlisted := 0
		for _, other := range atUnlisted {
			if t.related(other) {
				unlisted++
			}
		}
		k := old.kinship(t)
		return []int{k.kept + unlisted, k.masters, k.stayed, unlisted, -k.strangers}
	}
	heir := slices.MaxFunc(candidates, func(a, b Topology) int { return slices.Compare(score(a), score(b)) })

	for i, s := range all {
		switch {
		case s.err == nil && !heir.related(s.answer):
			all[i].err = fmt.Errorf("%s: %w", addrs[i], errForeign)
		case errors.Is(s.err, errForeign) && !old.related(heir) && heir.related(s.answer):
			all[i].err = nil
		}
	}
}

// hasAnswered reports whether s holds a topology, even that of another cluster.
func hasAnswered(s result[Topology]) bool { return s.err == nil || errors.Is(s.err, errForeign) }

// unlistedMembers returns the addresses that have answered for the cluster of t, but that t lacks. all[i]
// is the result for addrs[i].
func unlistedMembers(t Topology, addrs []string, all []result[Topology]) (unlisted []string) {
	listed := t.addrs()
	for i, addr := range addrs {
		if hasAnswered(all[i]) && t.related(all[i].answer) && !slices.Contains(listed, addr) {
			unlisted = append(unlisted, addr)
		}
	}
	return unlisted
}
