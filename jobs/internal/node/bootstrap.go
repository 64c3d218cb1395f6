package node

import (
	"crypto/rand"
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"slices"
	"time"

	"github.com/fdengine/fullduplex/jobs/internal/incurable"
	"github.com/fdengine/fullduplex/jobs/internal/peer"
	"github.com/fdengine/fullduplex/jobs/internal/queue"
	"github.com/fdengine/fullduplex/jobs/internal/store"
)

// readBackup verifies the backup and stores its payloads, before the node contacts any other.
func (n *Node) readBackup() (err error) {
	if !n.store.Empty() {
		return incurable.Mark(errors.New("it has jobs already: drop --restore to start this node, or restore into another directory"))
	}
	digest := sha256.New()
	if n.backup, err = n.store.Stage(io.TeeReader(n.o.Backup, digest)); err != nil {
		return fmt.Errorf("the backup given to --restore: %w", err)
	}
	n.origin = fmt.Sprintf("%x", digest.Sum(nil)[:16])
	return nil
}

// contacts returns every address at which this node's cluster may be found.
func (n *Node) contacts() []string {
	all := slices.Concat(n.o.Peers, addresses(n.servers()))
	if caller := n.caller.Load(); caller != nil {
		all = append(all, *caller)
	}
	return n.others(all)
}

// findLeaders queries every other node that one of the answers names as leader, even if that node
// was not among those asked. It returns the answers of those that claim to lead.
func (n *Node) findLeaders(answers map[string]peer.Info) (leaders []peer.Info) {
	var hints []string
	for _, a := range answers {
		if a.Leader != "" {
			hints = append(hints, a.Leader)
		}
	}
	answers, _ = n.client().Survey(n.ctx, n.others(hints), leaderTimeout)
	for addr, a := range answers {
		if a.Leader == addr {
			leaders = append(leaders, a)
		}
	}
	return leaders
}

// bootstrap makes an empty node join or found a cluster, and returns what the node is waiting for.
// It founds a cluster only if every contact answers and none belongs to a cluster, because any of
// them might hold acknowledged jobs.
func (n *Node) bootstrap() (why string, err error) {
	answers, silent := n.client().Survey(n.ctx, n.contacts(), surveyTimeout)
	exists := false
	for addr, a := range answers {
		exists = exists || a.Cluster != ""
		if n.origin != "" && a.Origin != n.origin && (a.Cluster != "" || a.Origin != "") {
			return "", incurable.Mark(fmt.Errorf("the backup was not restored: %s has a cluster or another backup. "+
				"A restore needs empty directories on all nodes", addr))
		}
	}
	switch leaders := n.findLeaders(answers); {
	case len(leaders) == 1:
		n.o.Log.Info("the directory is empty; joining the cluster as a new node", "dir", n.o.Dir, "leader", leaders[0].Leader)
		if n.origin != "" {
			n.o.Log.Warn("the cluster was already restored from this backup; it is not restored again")
		}
		return "joining the cluster", n.create(store.Identity{
			Cluster: leaders[0].Cluster, Origin: leaders[0].Origin, Founders: leaders[0].Founders,
		}, nil)
	case len(leaders) > 1:
		return fmt.Sprintf("both %s and %s claim to lead", leaders[0].Leader, leaders[1].Leader), nil
	case exists:
		return cannotVote, nil
	case silent != nil:
		return "a new cluster needs an answer from every peer: " + silent.Error(), nil
	}
	if founder := n.founder(answers); founder != n.o.Addr {
		return founder + " has to bootstrap the cluster", nil
	}
	return "the first election", n.found()
}

// founder returns the address of the node that must found the cluster: the first peer that has a
// backup, or else the first peer.
func (n *Node) founder(answers map[string]peer.Info) string {
	if len(n.o.Peers) < 2 {
		return n.o.Addr
	}
	answers[n.o.Addr] = n.info()
	return n.o.Peers[max(0, slices.IndexFunc(n.o.Peers, func(addr string) bool { return answers[addr].Origin != "" }))]
}

// found creates a cluster with this node as its only member, either empty or from the backup.
func (n *Node) found() (err error) {
	id := store.Identity{Cluster: rand.Text(), Origin: n.origin, Admitted: true}
	if len(n.o.Peers) > 1 {
		id.Founders = len(n.o.Peers)
	}
	state := n.backup
	seed := store.Seed{Addr: n.o.Addr, Index: 1, Term: 1, State: queue.NewStored(n.store)}
	if state != nil {
		if seed, err = fencedSeed(state, seed, wallClock()); err != nil {
			return err
		}
	}
	jobs, asOf := seed.State.Len(), seed.State.Time() // read before the state machine takes over the state
	if err := n.create(id, &seed); err != nil {
		return err
	}
	n.o.Log.Info("founded a cluster", "addr", n.o.Addr, "dir", n.o.Dir)
	if state != nil {
		n.o.Log.Info("restored the backup", "jobs", jobs, "as_of", asOf)
	}
	return nil
}

// fencedSeed completes the seed of a new cluster that starts from an earlier cluster's state. The
// earlier cluster may have kept running, so fencing tokens and the term jump ahead. Clients reject
// a term lower than one they have seen.
func fencedSeed(state *queue.State, seed store.Seed, now time.Time) (store.Seed, error) {
	if err := state.Fence(now); err != nil {
		return seed, err
	}
	seed.Term, seed.State = max(seed.Term, uint64(now.UnixMilli())), state
	return seed, nil
}

func (n *Node) create(id store.Identity, seed *store.Seed) error {
	id.Node, n.backup = rand.Text(), nil
	if err := n.store.Create(id, seed); err != nil {
		return err
	}
	return n.start()
}
