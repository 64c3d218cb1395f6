package node

import (
	"time"

	"github.com/hashicorp/raft"

	"github.com/fdengine/fullduplex/internal/ctxtime"
)

// maxElectionSteps caps the election timeout, as a multiple of the stall limit. An election can
// take six syncs in a row: the candidate and then a voter each sync a term and a vote, and the
// voter may first have to finish another candidate's request.
const maxElectionSteps = 6

// adaptTimeouts doubles the election timeout with each term that has no leader, and resets it once
// there is one. A vote takes four consecutive syncs and a commit only two, so a fixed timeout could
// prevent elections on disks that are fast enough to serve. A failed pre-vote starts no term, so
// the timeout does not grow while a quorum is unreachable. adaptTimeouts must never wait for the
// disk.
func (n *Node) adaptTimeouts() {
	r := n.raft.Load()
	term, timeout := r.CurrentTerm(), n.o.Failover
	for ctxtime.Sleep(n.ctx, tickInterval) {
		previous, next := term, timeout
		term = r.CurrentTerm()
		if n.leader() != "" {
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

// setTimeouts sets Raft's election timeout. It also raises the heartbeat timeout, or a follower
// would depose the candidate that it has just voted for. The heartbeat timeout lags one doubling
// behind, so that an ordinary split vote does not delay failover.
func (n *Node) setTimeouts(r *raft.Raft, election time.Duration) error {
	config := r.ReloadableConfig()
	config.ElectionTimeout, config.HeartbeatTimeout = election, max(n.o.Failover, election/2)
	return r.ReloadConfig(config)
}
