package redis

import (
	"context"
	"errors"
	"maps"
	"slices"
	"time"

	"github.com/fdengine/fullduplex/cluster"
	"github.com/fdengine/fullduplex/fdengine"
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
	client  *Client
	named   time.Time // by the last redirect
	probing bool      // reach is running
	reached bool      // the node has answered once
}

// MasterAt returns the client of the cluster node that a MOVED or ASK reply names, even if that
// node has no slots yet. addr is host:port as announced; Options.Map is applied. The client belongs
// to c: do not close or keep it. The result is nil if c is not a cluster client or is closed, if
// addr is unusable, or if 256 nodes outside the slot map are in use already.
func (c *Client) MasterAt(addr string) *Client {
	if c.router == nil {
		return nil
	}
	return c.router.masterAt(addr)
}

// masterAt implements Client.MasterAt. It does not block.
func (r *router) masterAt(announced string) *Client {
	c, _ := r.target(announced)
	return c
}

// target is masterAt, and also reports whether the node is in the slot map or has answered. Queued
// commands are not handed to any other: a script can make up a redirect.
func (r *router) target(announced string) (_ *Client, exists bool) {
	addr := cluster.Announced(announced, "", r.options.Map)
	s := r.shards.Load()
	c := s.byAddr[addr]
	if c == nil || s.master(slices.Index(s.clients, c)) != addr {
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
	if t.client == nil && len(r.targets.byAddr) < maxTargets {
		t.client = r.newClient(addr)
	}
	if t.client == nil {
		return nil, false
	}
	if l := t.client.leases; !t.reached && !t.probing {
		t.probing = l.enter(func() { l.users.Go(func() { r.reach(l.open, addr) }) })
	}
	t.named = time.Now()
	r.targets.byAddr[addr] = t
	return t.client, t.reached
}

// reach checks that a redirect target answers.
func (r *router) reach(ctx context.Context, addr string) {
	_, err := r.options.askSlots(ctx, addr)
	if err != nil {
		sleepFor(ctx, roleCheckGap)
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
func (r *router) redirect(h fdengine.Hint) *Client {
	if len(h.Prefix) == 0 {
		r.refresher.Refresh(cluster.Announced(h.Addr, "", r.options.Map))
	}
	if c, exists := r.target(h.Addr); exists {
		return c
	}
	return nil
}

// learn refreshes the slot map after a dedicated connection failed, perhaps with a redirect.
func (r *router) learn(err error) {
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
			idle := time.Since(t.named) > targetIdle && t.client.leases.pool.Stats().Leased == 0
			if idle {
				go t.client.retire()
			}
			return idle
		})
		r.targets.Unlock()
	}
}

// retire closes the client of a node that serves no slots, after its commands were redirected.
func (c *Client) retire() {
	ctx, cancel := context.WithTimeout(context.Background(), 30*time.Second)
	defer cancel()
	_ = c.engine.Flush(ctx)
	_, _ = c.Shutdown(ctx)
}
