package node

import (
	"errors"
	"fmt"
	"strconv"
	"strings"
	"time"

	"github.com/hashicorp/raft"

	"github.com/fdengine/fullduplex/internal/ctxtime"
	"github.com/fdengine/fullduplex/jobs/internal/peer"
	"github.com/fdengine/fullduplex/jobs/internal/store"
)

var errRemoved = errors.New("this node was removed from its cluster, or replaced by one with another directory at its address. " +
	"To add the machine again, start it with an empty directory")

// join brings the node into its cluster, and notices when it has been removed.
func (n *Node) join() {
	if n.store.Empty() && len(n.o.Peers) < 2 {
		ctxtime.Sleep(n.ctx, n.o.FoundAfter)
	}
	waiting := waitReport{first: 2*time.Second + n.o.Failover}
	for n.ctx.Err() == nil {
		step := n.rejoin
		if n.store.Empty() {
			step = n.bootstrap
		}
		why, err := step()
		if err != nil {
			n.fail(err)
			return
		}
		why = strings.ReplaceAll(why, "\n", "; ")
		n.waitReason.Store(&why)
		if waiting.due(why, time.Now()) {
			n.o.Log.Warn("waiting for the cluster", "addr", n.o.Addr, "why", why)
		}
		ctxtime.Sleep(n.ctx, 4*tickInterval)
	}
}

// waitReport decides when to log why a node waits. The text may change at each attempt, as when it
// holds the time. So a report is due once the text has differed from the last report for a while,
// which doubles with each report up to a minute.
type waitReport struct {
	first    time.Duration // the delay before the first report of a wait
	delay    time.Duration
	reported string
	since    time.Time // when the text began to differ from reported; zero while it does not
}

func (w *waitReport) due(why string, now time.Time) bool {
	switch delay := max(w.first, w.delay); {
	case why == "":
		*w = waitReport{first: w.first}
	case why == w.reported:
		w.since = time.Time{}
	case w.since.IsZero():
		w.since = now
	case now.Sub(w.since) >= delay:
		*w = waitReport{first: w.first, delay: min(2*delay, time.Minute), reported: why}
		return true
	}
	return false
}

// rejoin asks the leader to admit this node, unless it is already a member and has a leader. why
// describes what the node is still waiting for, or is empty.
func (n *Node) rejoin() (why string, err error) {
	id := n.store.Identity()
	if !id.Admitted && n.store.WasMember(n.id(), n.raft.Load().CommitIndex()) { // the node was admitted, but the reply to its ADD request was lost
		return "joining the cluster", n.markAdmitted()
	}
	self, _ := n.server(n.id())
	listed := string(self.Address) == n.o.Addr
	switch {
	case listed && n.leader() != "" && id.Founders > 0:
		return fmt.Sprintf("%d of %d founding peers have joined", len(n.voters()), id.Founders), nil
	case listed && n.leader() != "":
		return n.checkOutbound(), nil
	case n.leads(n.raft.Load().CurrentTerm()):
		if err := n.admit(n.ctx, n.id(), raft.ServerAddress(n.o.Addr), true); err != nil {
			return err.Error(), nil
		}
		return "", nil
	}
	answers, silent := n.client().Survey(n.ctx, n.contacts(), surveyTimeout)
	leaders := n.findLeaders(answers)
	if len(leaders) == 0 {
		return n.whyLeaderless(answers, silent), nil
	}
	leader := leaders[0].Leader
	why = "waiting for the log from " + leader
	switch err := n.client().Call(n.ctx, leader, peer.Add, id.Node, n.o.Addr, strconv.FormatBool(id.Admitted)); {
	case errors.Is(err, peer.Removed):
		return "", errRemoved
	case err != nil:
		return err.Error(), nil
	case id.Admitted:
		return why, nil
	}
	return why, n.markAdmitted()
}

// markAdmitted records that the node has been a member, so that it does not join again after a removal.
func (n *Node) markAdmitted() error {
	return n.store.UpdateIdentity(func(id *store.Identity) { id.Admitted = true })
}

// checkOutbound dials the leader, unless an earlier dial has succeeded, and describes any failure.
// A follower only accepts connections, so a wrong CA or a firewall would otherwise go unnoticed
// until the next election.
func (n *Node) checkOutbound() (why string) {
	if !n.dialedLeader.Load() {
		if _, err := n.client().Survey(n.ctx, n.others([]string{n.leader()}), leaderTimeout); err != nil {
			return "this node cannot connect to its leader: " + err.Error()
		}
		n.dialedLeader.Store(true)
	}
	return ""
}

// awaitFounders keeps a new cluster from serving until all founding peers are voters, or a majority of them
// have been voters for a few seconds. A job acknowledged by the founder alone would be lost with
// one disk.
func (n *Node) awaitFounders() {
	const patience = 5 * time.Second
	founders := n.store.Identity().Founders
	if founders == 0 {
		return
	}
	for short := time.Now(); ctxtime.Sleep(n.ctx, 10*time.Millisecond); {
		voters := len(n.voters())
		if voters <= founders/2 {
			short = time.Now()
		}
		if served := n.machine.hasApplied.Load(); served || voters >= founders || time.Since(short) > patience {
			_ = n.store.UpdateIdentity(func(id *store.Identity) { id.Founders = 0 }) // a failure stops the node
			return
		}
	}
}
