package node

import (
	"errors"
	"fmt"
	"strings"

	"github.com/fdengine/fullduplex/jobs/internal/peer"
	"github.com/fdengine/fullduplex/jobs/wire"
)

const noLeader = "the cluster has no leader"

// cannotVote explains the missing leader on a node that does not know the membership, and so cannot
// diagnose the cause.
const cannotVote = noLeader + ", and a node with an empty directory cannot vote: the logs of the members name the cause"

// whyLeaderless explains why a survey found no leader. silent holds the errors of the survey's
// failed requests. The text suggests jobd recover, which can lose jobs, only if the answers prove
// that waiting cannot help.
func (n *Node) whyLeaderless(answers map[string]peer.Info, silent error) string {
	switch self, listed := n.server(n.id()); {
	case errors.Is(silent, wire.Conflict):
		return fmt.Sprintf("%v. If that cluster was recovered or restored from this one, this directory is obsolete: "+
			"start the node with an empty one", silent)
	case listed && string(self.Address) != n.o.Addr:
		return fmt.Sprintf("this directory belongs to the member at %s, and changing its address needs a leader: "+
			"check --id, --peers and the directory", self.Address)
	}
	return errors.Join(errors.New(n.countVoters(answers).explain()), silent).Error()
}

// voterCount classifies the voters by their answers to a survey.
type voterCount struct {
	all, up  int
	stalled  []string // addresses of voters that are up but have a stalled disk
	replaced []string // voter addresses at which a node with a different id answers
}

func (n *Node) countVoters(answers map[string]peer.Info) (c voterCount) {
	for _, s := range n.voters() {
		addr := string(s.Address)
		a, answered := answers[addr]
		if s.ID == n.id() {
			a, answered = n.info(), true
		}
		c.all++
		switch {
		case !answered:
		case a.Node != string(s.ID):
			c.replaced = append(c.replaced, addr)
		default:
			c.up++
			if a.Stalled {
				c.stalled = append(c.stalled, addr)
			}
		}
	}
	return c
}

func (c voterCount) explain() string {
	switch quorum := c.all/2 + 1; {
	case c.all == 0:
		return cannotVote
	case c.up-len(c.stalled) >= quorum:
		return fmt.Sprintf("%s yet: %d of %d voters are up and electing one, which takes several rounds if disks or links are slow. "+
			"No job is lost: leave the nodes running", noLeader, c.up, c.all)
	case c.up >= quorum:
		return fmt.Sprintf("%s: the disk is stalled on %s. No job is lost, and the election continues when the disks answer",
			noLeader, strings.Join(c.stalled, " and "))
	case c.all-len(c.replaced) < quorum:
		return fmt.Sprintf("%s: there is no quorum without the original directories of %s. Start those members with them; "+
			"only if they are lost for good, see jobd recover -h, which can lose jobs", noLeader, strings.Join(c.replaced, " and "))
	}
	return fmt.Sprintf("%s: this node reaches %d of %d voters. %s", noLeader, c.up, c.all, peer.MissingAdvice)
}
