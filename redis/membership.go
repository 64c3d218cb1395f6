package redis

import (
	"context"
	"fmt"

	"github.com/fdengine/fullduplex/cluster"
	"github.com/fdengine/fullduplex/proto/resp"
)

var errOtherCluster = fmt.Errorf("%w: the server at this address is not a node of this cluster", cluster.ErrClusterNotReady)

// recordSeeds returns o.askSlots, extended to maintain seedViews.
func (r *router) recordSeeds(o Options) func(context.Context, string) (cluster.Topology, error) {
	return func(ctx context.Context, addr string) (cluster.Topology, error) {
		t, err := o.askSlots(ctx, addr)
		if view := r.seedViews[addr]; view != nil {
			view.Store(&t)
		}
		return t, err
	}
}

// likelyUp returns the shard of t whose master is most likely reachable: a seed that answered as a
// member, then a node that was not asked, then a seed that failed, then one without an address.
func (r *router) likelyUp(t cluster.Topology) (shard int) {
	highest := 0
	for i, s := range t.Shards() {
		master, rank := s.Nodes[0], 1
		if master.Addr == "" {
			continue
		}
		if seed := r.seedViews[master.Addr]; seed == nil {
			rank = 2
		} else if view := seed.Load(); view != nil && view.HasNode(master.ID) {
			rank = 3
		}
		if rank > highest {
			shard, highest = i, rank
		}
	}
	return shard
}

// checkMember fails a handshake with a server outside the cluster, which may have been given a dead
// node's address. id is its reply to CLUSTER MYID, or "". A node that is not in the slot map costs
// one more round trip.
func (r *router) checkMember(w *respConn, id string) error {
	known := r.shards.Load().Topology
	if known.HasNode(id) {
		return nil
	}
	member := false
	err := w.exchange([]step{{name: "CLUSTER SLOTS", spare: true, read: func(reply []byte) error {
		rows, err := readSlots(resp.NewReader(reply))
		for _, row := range rows {
			for _, node := range row.Nodes {
				member = member || node.ID == "" || known.HasNode(node.ID) // a proxy may omit IDs
			}
		}
		return err
	}}})
	if err == nil && !member {
		return errOtherCluster
	}
	return err
}
