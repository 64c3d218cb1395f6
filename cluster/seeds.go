package cluster

import (
	"errors"
	"fmt"
	"slices"
)

// Until the first topology is loaded no node ID is known, so the seed addresses vote on which
// cluster is the intended one.

// seedVotes counts the answers that describe the same cluster as t.
func seedVotes(t Topology, all []result[Topology]) (votes int) {
	for _, s := range all {
		if s.err == nil && t.related(s.answer) {
			votes++
		}
	}
	return votes
}

// seedsAgree reports whether some answer covers all slots and has a majority of the seeds, so that
// there is no need to wait for the others. A seed counts toward the majority if it describes the
// same cluster, or has not replied yet and is listed in that answer. all[i] is the result for
// seeds[i].
func seedsAgree(seeds []string, all []result[Topology]) bool {
	return slices.ContainsFunc(all, func(s result[Topology]) bool {
		if s.err != nil || s.answer.covered < Slots {
			return false
		}
		votes, listed := seedVotes(s.answer, all), s.answer.addrs()
		for i, other := range all {
			if errors.Is(other.err, errNoAnswer) && slices.Contains(listed, seeds[i]) {
				votes++
			}
		}
		return 2*votes > len(all)
	})
}

// rejectOutvoted picks one cluster among the seeds' answers, and replaces the results of all other
// clusters with errForeign. all[i] is the result for seeds[i]. The cluster that most seeds describe
// wins, then the one that lists the most seeds, then the one with the most nodes. A node without an
// address counts as a listed seed, because a cluster drops a node's address when a foreign node
// answers there.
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
				if size++; n.Addr == "" || slices.Contains(seeds, n.Addr) {
					listed++
				}
			}
		}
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
