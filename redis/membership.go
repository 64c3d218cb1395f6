package redis

import (
	"context"
	"slices"
	"time"

	"github.com/fdengine/fullduplex/cluster"
	"github.com/fdengine/fullduplex/redis/internal/dial"
	"github.com/fdengine/fullduplex/redis/internal/discover"
)

// askSlots asks one server for the slot map, and maintains seedViews.
func (r *router) askSlots(ctx context.Context, addr string) (cluster.Topology, error) {
	t, err := discover.Slots(ctx, r.dial, addr)
	if view := r.seedViews[addr]; view != nil {
		view.Store(&t)
	}
	return t, err
}

func (r *router) checkMember(conn *dial.Conn, id string) error {
	return discover.CheckMember(conn, r.shards.Load().Topology, id)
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
			view, _ = discover.Slots(ctx, r.dial, master.Addr)
		}
		if view.HasNode(master.ID) || master.ID == "" && view.Covered() > 0 {
			return i
		}
	}
	return max(slices.IndexFunc(shards, func(s cluster.Shard) bool { return s.Nodes[0].Addr != "" }), 0)
}
