package redis

import (
	"context"
	"errors"
	"sync"
	"time"

	"github.com/fdengine/fullduplex/cluster"
	"github.com/fdengine/fullduplex/pool"
	"github.com/fdengine/fullduplex/redis/internal/discover"
)

// Until the first slot map is applied, the commands of all shards queue at one node, and only a
// server's redirects can move them on. The map ties that node to one shard for good, so it is held
// back until the master of that shard has accepted a connection, or another has been chosen.

// maxStartProbes is how many other masters are probed if the first one fails.
const maxStartProbes = 8

// firstDial is the outcome of the first node's dial, on which the first slot map waits.
type firstDial struct {
	node     *node
	topology cluster.Topology
	addr     string        // the master that is tried
	accept   func()        // keeps that master
	reject   func()        // starts the search for another
	applied  chan struct{} // closed once the slot map is in use, or the router is closed
	moved    bool          // another master was chosen; set before applied is closed
}

// holdFirstMap lets the first node dial the master of the given shard, and applies t in the
// background, after two probe timeouts at most.
func (r *router) holdFirstMap(t cluster.Topology, shard int) {
	undecided, accept := context.WithCancel(r.leases.Alive)
	patience, reject := context.WithTimeout(undecided, r.probeTimeout())
	d := &firstDial{
		node: r.primaries()[0], topology: t, addr: t.Shards()[shard].Nodes[0].Addr,
		accept: accept, reject: reject, applied: make(chan struct{}),
	}
	r.firstDial.Store(d)
	r.ended.Go(func() {
		defer close(d.applied)
		defer accept()
		<-patience.Done()
		chosen := shard
		if undecided.Err() == nil {
			chosen = r.otherLiveShard(undecided, t, shard)
		}
		d.moved = chosen != shard
		r.apply(cluster.Topology{}, t, chosen)
	})
}

// probeTimeout is how long a new client waits for a master before it considers another.
func (r *router) probeTimeout() time.Duration { return min(time.Second, r.options.outage()/4) }

// otherLiveShard returns the shard of t, other than suspect, whose master answers first. It returns
// suspect if none does.
func (r *router) otherLiveShard(ctx context.Context, t cluster.Topology, suspect int) int {
	ctx, cancel := context.WithTimeout(ctx, r.searchTimeout)
	defer cancel()
	shards, live := t.Shards(), suspect
	var first sync.Once
	var probes sync.WaitGroup
	for step := range min(len(shards)-1, maxStartProbes) {
		i := (suspect + 1 + step) % len(shards)
		master := shards[i].Nodes[0]
		if master.Addr == "" {
			continue
		}
		probes.Go(func() {
			view, _ := discover.Slots(ctx, r.dial, master.Addr)
			if listsMaster(view, master) {
				first.Do(func() { live = i })
				cancel()
			}
		})
	}
	probes.Wait()
	return live
}

// listsMaster reports whether view, the slot map from the address of master, is of master's cluster.
func listsMaster(view cluster.Topology, master cluster.Node) bool {
	unidentified := master.ID == "" && view.Covered() > 0
	return unidentified || view.HasNode(master.ID)
}

// releaseFirstMap applies the first slot map now, if it is being held back.
func (r *router) releaseFirstMap() {
	if d := r.firstDial.Load(); d != nil {
		d.accept()
		<-d.applied
	}
}

// starting reports whether r has no slot map yet. r may be nil.
func (r *router) starting() bool { return r != nil && !r.hasTopology() }

// leaveFirstMaster takes the result of a dial that began without a slot map. If it failed at the
// first master, leaveFirstMaster waits for the map, and reports whether the node has another now.
func (r *router) leaveFirstMaster(ctx context.Context, err error) bool {
	d := r.firstDial.Load()
	failed, ok := errors.AsType[*pool.DialError](err)
	if d == nil || !ok || failed.Addr != d.addr {
		return false
	}
	d.reject()
	select {
	case <-d.applied:
		if d.moved {
			d.node.pool.dialFailed.Store(false) // the failure says nothing about its new master
		}
		return d.moved
	case <-ctx.Done():
		return false
	}
}
