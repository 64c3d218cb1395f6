package redis

import (
	"context"
	"errors"
	"maps"
	"slices"
	"time"

	"github.com/fdengine/fullduplex/cluster"
	"github.com/fdengine/fullduplex/fdengine"
	"github.com/fdengine/fullduplex/internal/ctxtime"
	"github.com/fdengine/fullduplex/redis/internal/dial"
	"github.com/fdengine/fullduplex/redis/internal/discover"
)

const (
	// maxTargets limits the number of redirect targets, which are nodes outside the slot map. At
	// the limit, a redirected command is retried until the slot map includes its node.
	maxTargets = 256
	// targetIdle is how long an unused node that is known only from a redirect is kept open.
	targetIdle = 30 * time.Second
)

// redirectTarget is a node that a redirect named and the slot map lacks, such as a new master that
// is importing its first slot.
type redirectTarget struct {
	node    *node
	named   time.Time // when a redirect last named this node
	probing bool      // a probe of the node is in progress
	reached bool      // the node has answered at least once
}

// nodeAt implements Client.MasterAt. It does not block.
func (r *router) nodeAt(announced string) *node {
	c, _ := r.target(announced)
	return c
}

// target returns the node for the address in a redirect. If the slot map lacks that address, it
// creates a redirectTarget for it. exists reports whether the node is in the slot map or has
// answered a probe. Queued commands may be rerouted only to such a node, because a script can fake
// a redirect.
func (r *router) target(announced string) (_ *node, exists bool) {
	addr := cluster.Announced(announced, "", r.options.Map)
	s := r.shards.Load()
	c := s.byAddr[addr]
	if c == nil || s.master(slices.Index(s.nodes, c)) != addr {
		r.refresher.Refresh(addr)
	}
	if c != nil || addr == "" {
		return c, c != nil
	}
	r.targets.Lock()
	defer r.targets.Unlock()
	c = r.shards.Load().byAddr[addr]
	if c != nil { // a new slot map may have added addr by now
		return c, true
	}
	t := r.targets.byAddr[addr]
	if t.node == nil && len(r.targets.byAddr) < maxTargets {
		t.node = r.addNode(addr)
	}
	if t.node == nil {
		return nil, false
	}
	if l := t.node.leases; !t.reached && !t.probing {
		t.probing = l.Go(func() { r.probeTarget(l.Open, addr) })
	}
	t.named = time.Now()
	r.targets.byAddr[addr] = t
	return t.node, t.reached
}

// probeTarget contacts the node at addr, which a redirect named, and records whether it answered.
func (r *router) probeTarget(ctx context.Context, addr string) {
	_, err := discover.Slots(ctx, r.dial, addr)
	if err != nil {
		ctxtime.Sleep(ctx, roleCheckGap)
	}
	r.targets.Lock()
	defer r.targets.Unlock()
	if t, ok := r.targets.byAddr[addr]; ok {
		t.probing, t.reached = false, err == nil
		r.targets.byAddr[addr] = t
	}
}

// Reroute implements fdengine.Rerouter.
func (r *router) Reroute(h fdengine.Hint) *fdengine.Engine {
	if c := r.redirect(h); c != nil {
		return c.engine
	}
	return nil
}

// redirect returns the node that a redirect leads to, or nil if that node is not known to exist
// yet. MOVED also triggers a refresh of the slot map; ASK does not.
func (r *router) redirect(h fdengine.Hint) *node {
	if len(h.Prefix) == 0 {
		r.refresher.Refresh(cluster.Announced(h.Addr, "", r.options.Map))
	}
	if c, exists := r.target(h.Addr); exists {
		return c
	}
	return nil
}

// Learn triggers a slot map refresh after the error err on a dedicated connection. If err is a
// redirect, the refresher is given its address.
func (r *router) Learn(err error) {
	e, _ := errors.AsType[*ServerError](err)
	r.refresher.Refresh(cluster.Announced(verdictOf(e, "").Hint.Addr, "", r.options.Map))
}

// expireTargets periodically closes the unused nodes that are known only from redirects, until the
// router is closed.
func (r *router) expireTargets() {
	for {
		select {
		case <-time.After(targetIdle):
		case <-r.refresher.Done():
			return
		}
		r.targets.Lock()
		maps.DeleteFunc(r.targets.byAddr, func(_ string, t redirectTarget) bool {
			idle := time.Since(t.named) > targetIdle && t.node.leases.Conns.Stats().Leased == 0
			if idle {
				go t.node.retire()
			}
			return idle
		})
		r.targets.Unlock()
	}
}

// retire closes a node that no longer serves any slots. It first waits up to 30 s for the node's
// commands to be redirected.
func (n *node) retire() {
	ctx, cancel := context.WithTimeout(context.Background(), 30*time.Second)
	defer cancel()
	_ = n.engine.Flush(ctx)
	_, _ = n.shutdown(ctx)
}

// askSlots asks the server at addr for the slot map. If addr is a seed, it records the result in
// seedViews.
func (r *router) askSlots(ctx context.Context, addr string) (cluster.Topology, error) {
	t, err := discover.Slots(ctx, r.dial, addr)
	if view := r.seedViews[addr]; view != nil {
		view.Store(&t)
	}
	return t, err
}

// checkMember ends a node's handshake. If it accepts the server, a slot map is in use.
func (r *router) checkMember(conn *dial.Conn, id string) error {
	known := r.shards.Load().Topology
	if d := r.firstDial.Load(); d != nil && known.Covered() == 0 {
		known = d.topology
	}
	err := discover.CheckMember(conn, known, id)
	if err == nil {
		r.releaseFirstMap()
	}
	return err
}

// likelyUp returns the index of the first shard of t whose master is not known to be down or in
// another cluster. If there is none, it returns the first shard with an address. If probe is set,
// it spends up to a second querying masters that have not answered yet.
func (r *router) likelyUp(t cluster.Topology, probe bool) int {
	ctx, cancel := context.WithTimeout(context.Background(), r.probeTimeout())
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
		if listsMaster(view, master) {
			return i
		}
	}
	return max(slices.IndexFunc(shards, func(s cluster.Shard) bool { return s.Nodes[0].Addr != "" }), 0)
}
