package redis

import (
	"context"
	"fmt"
	"slices"
	"time"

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

// likelyUp returns the first shard of t whose master is not known to be down or foreign, or else the
// first with an address. With probe it spends up to a second on asking masters that have not answered.
func (r *router) likelyUp(t cluster.Topology, probe bool) int {
	ctx, cancel := context.WithTimeout(context.Background(), min(time.Second, r.options.outage()/4))
	defer cancel()
	shards := t.Shards()
	for i, s := range shards {
		master := s.Nodes[0]
		if master.Addr == "" {
			continue
		}
		var view cluster.Topology
		if seed := r.seedViews[master.Addr]; seed != nil && seed.Load() != nil {
			view = *seed.Load()
		}
		if view.Covered() == 0 {
			if !probe || len(shards) == 1 || ctx.Err() != nil {
				return i
			}
			o := r.options
			o.Engine.Rerouter = nil // no member is known yet for the handshake to check
			view, _ = o.askSlots(ctx, master.Addr)
		}
		if view.HasNode(master.ID) || master.ID == "" && view.Covered() > 0 {
			return i
		}
	}
	return max(slices.IndexFunc(shards, func(s cluster.Shard) bool { return s.Nodes[0].Addr != "" }), 0)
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
