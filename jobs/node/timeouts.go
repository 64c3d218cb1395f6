package node

import (
	"time"

	"github.com/hashicorp/raft"
)

// maxElectionSteps bounds the election timeout, in steps of the stall limit. The candidate and then
// a voter each sync a term and a vote, and the voter may have to finish a rival's request first.
const maxElectionSteps = 6

// adaptTimeouts doubles the election timeout with each term that has no leader, and resets it once
// there is one. A vote takes four syncs in a row and a commit two, so a fixed timeout would elect no
// leader on disks that are fast enough to serve. A failed pre-vote starts no term, so the timeout
// does not grow while a quorum is unreachable. Nothing here may wait for the disk.
func (n *Node) adaptTimeouts() {
	r := n.raft.Load()
	term, timeout := r.CurrentTerm(), n.o.Failover
	for pause(n.ctx, tickInterval) {
		previous, next := term, timeout
		if term = r.CurrentTerm(); n.leader() != "" {
			next = n.o.Failover
		} else if term != previous {
			next = min(2*timeout, maxElectionSteps*n.stallLimit())
		}
		if next == timeout {
			continue
		}
		timeout = next
		if err := n.setTimeouts(r, timeout); err != nil {
			n.fail(err)
		}
	}
}

// setTimeouts also makes a follower wait longer, or it would depose the candidate that it has just
// voted for. That starts a round later, so that an ordinary split vote delays no failover.
func (n *Node) setTimeouts(r *raft.Raft, election time.Duration) error {
	config := r.ReloadableConfig()
	config.ElectionTimeout, config.HeartbeatTimeout = election, max(n.o.Failover, election/2)
	return r.ReloadConfig(config)
}
