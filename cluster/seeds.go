package cluster

import (
	"errors"
	"fmt"
	"slices"
)

// Before the first topology no node ID is known, so the seeds vote on which cluster is meant.
// Throughout this file all[i] is the answer of seeds[i].

// seedVotes counts the answers that describe the same cluster as t.
func seedVotes(t Topology, all []said[Topology]) (votes int) {
	for _, s := range all {
		if s.err == nil && t.related(s.answer) {
			votes++
		}
	}
	return votes
}

// seedsAgree reports whether there is a complete answer that the silent seeds will not outvote:
// those that agree with it, or are silent and listed in it, are a majority.
func seedsAgree(seeds []string, all []said[Topology]) bool {
	return slices.ContainsFunc(all, func(s said[Topology]) bool {
		if s.err != nil || s.answer.covered < Slots {
			return false
		}
		votes, listed := seedVotes(s.answer, all), s.answer.addrs()
		for i, other := range all {
			if errors.Is(other.err, errSilent) && slices.Contains(listed, seeds[i]) {
				votes++
			}
		}
		return 2*votes > len(all)
	})
}

// rejectOutvoted turns the answers of all clusters but one into errors. The one with most votes
// wins, then the one that lists most seeds, then the larger one. A node without an address counts as
// a seed, because a cluster drops the address of a node when a foreign one answers there.
func rejectOutvoted(seeds []string, all []said[Topology]) {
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
