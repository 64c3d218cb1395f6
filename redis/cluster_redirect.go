package redis

import (
	"context"
	"errors"
	"maps"
	"slices"
	"time"

	"github.com/fdengine/fullduplex/cluster"
	"github.com/fdengine/fullduplex/fdengine"
	"github.com/fdengine/fullduplex/redis/internal/dial"
	"github.com/fdengine/fullduplex/redis/internal/discover"
)

const (
	// maxTargets limits the nodes outside the slot map that have a client. Beyond it a redirected
	// command is retried until the slot map has its node.
	maxTargets = 256
	// targetIdle is how long an unused client of such a node is kept.
	targetIdle = 30 * time.Second
)

// redirectTarget is a node that a redirect named and the slot map lacks, such as a new master that
// is importing its first slot.
type redirectTarget struct {
	node    *node
	named   time.Time // by the last redirect
	probing bool      // reach is running
	reached bool      // the node has answered once
}

// nodeAt implements Client.MasterAt. It does not block.
func (r *router) nodeAt(announced string) *node {
	c, _ := r.target(announced)
	return c
}

// target is nodeAt, and also reports whether the node is in the slot map or has answered. Queued
// commands are not handed to any other: a script can make up a redirect.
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
	if c = r.shards.Load().byAddr[addr]; c != nil { // the slot map changed meanwhile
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
		t.probing = l.Go(func() { r.reach(l.Open, addr) })
	}
	t.named = time.Now()
	r.targets.byAddr[addr] = t
	return t.node, t.reached
}

// reach checks that a redirect target answers.
func (r *router) reach(ctx context.Context, addr string) {
	_, err := discover.Slots(ctx, r.dial, addr)
	if err != nil {
		dial.Sleep(ctx, roleCheckGap)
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

// redirect returns the client that a redirect leads to, or nil if there is none yet. MOVED changes
// the slot map; ASK does not.
func (r *router) redirect(h fdengine.Hint) *node {
	if len(h.Prefix) == 0 {
		r.refresher.Refresh(cluster.Announced(h.Addr, "", r.options.Map))
	}
	if c, exists := r.target(h.Addr); exists {
		return c
	}
	return nil
}

// Learn refreshes the slot map after a dedicated connection failed, perhaps with a redirect.
func (r *router) Learn(err error) {
	e, _ := errors.AsType[*ServerError](err)
	r.refresher.Refresh(cluster.Announced(judge(e, "").Hint.Addr, "", r.options.Map))
}

// expireTargets closes the clients of redirect targets that are no longer in use, until the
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

// retire closes the client of a node that serves no slots, after its commands were redirected.
func (n *node) retire() {
	ctx, cancel := context.WithTimeout(context.Background(), 30*time.Second)
	defer cancel()
	_ = n.engine.Flush(ctx)
	_, _ = n.shutdown(ctx)
}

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
