package cluster

import (
	"errors"
	"fmt"
	"slices"
)

// At startup no node ID is known, so a node of another cluster cannot be recognized. If the
// configured addresses (seeds) lead to different clusters, the client uses the one that most of
// them belong to.

// seedVotes counts how many of the configured addresses, whose answers are in all, belong to the
// same cluster as t, that is, report a node ID that t has too. At startup, the cluster with the
// most votes is the one that the client uses.
func seedVotes(t Topology, all []result[Topology]) (votes int) {
	for _, s := range all {
		if s.err == nil && t.related(s.answer) {
			votes++
		}
	}
	return votes
}

// seedsAgree reports whether the configured addresses (seeds) have answered well enough to choose a
// cluster at startup, without waiting for the rest. That is so once one answer covers all hash
// slots, and most seeds belong to the cluster that it describes. all[i] is the result for seeds[i].
func seedsAgree(seeds []string, all []result[Topology]) bool {
	return slices.ContainsFunc(all, func(s result[Topology]) bool {
		if s.err != nil || s.answer.covered < Slots {
			return false
		}
		votes, listed := seedVotes(s.answer, all), s.answer.addrs()
		for i, other := range all {
			// A configured address that has not replied yet counts as a vote for this cluster if
			// the cluster's topology lists it.
			if errors.Is(other.err, errNoAnswer) && slices.Contains(listed, seeds[i]) {
				votes++
			}
		}
		return 2*votes > len(all)
	})
}

// rejectOutvoted handles configured addresses (seeds) that lead to different clusters. It keeps the
// cluster that most of them belong to, and sets the error errForeign on the other results. all[i]
// is the result for seeds[i].
func rejectOutvoted(seeds []string, all []result[Topology]) {
	var winner Topology
	var highest []int
	for _, s := range all {
		if s.err != nil || s.answer.covered == 0 {
			continue
		}
		listed, size := 0, 0
		for _, shard := range s.answer.shards {
			for _, n := range shard.Nodes {
				size++
				// Count the nodes that are at configured addresses. Include nodes without an
				// address: a cluster forgets a node's address when a node of another cluster
				// answers there, so it may have been a configured one.
				if n.Addr == "" || slices.Contains(seeds, n.Addr) {
					listed++
				}
			}
		}
		// Choose the cluster that answered at the most configured addresses. Ties go to the one
		// whose topology lists the most of those addresses, then to the one with the most nodes.
		if score := []int{seedVotes(s.answer, all), listed, size}; slices.Compare(score, highest) > 0 {
			winner, highest = s.answer, score
		}
	}
	for i, s := range all {
		if s.err == nil && !winner.related(s.answer) {
			all[i].err = fmt.Errorf("%s: %w", seeds[i], errForeign)
		}
	}
}
