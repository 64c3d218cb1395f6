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
	client *Client
	named  time.Time // by the last redirect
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
	addr := cluster.Announced(announced, "", r.options.Map)
	s := r.shards.Load()
	c := s.byAddr[addr]
	if c == nil || s.master(slices.Index(s.clients, c)) != addr {
		r.refresher.Refresh(addr)
	}
	if c != nil || addr == "" {
		return c
	}
	r.targets.Lock()
	defer r.targets.Unlock()
	if c = r.shards.Load().byAddr[addr]; c != nil { // the slot map changed meanwhile
		return c
	}
	if c = r.targets.byAddr[addr].client; c == nil && len(r.targets.byAddr) < maxTargets {
		c = r.newClient(addr)
	}
	if c != nil {
		r.targets.byAddr[addr] = redirectTarget{c, time.Now()}
	}
	return c
}

// Reroute implements fdengine.Rerouter. MOVED changes the slot map; ASK does not.
func (r *router) Reroute(h fdengine.Hint) *fdengine.Engine {
	if len(h.Prefix) == 0 {
		r.refresher.Refresh(cluster.Announced(h.Addr, "", r.options.Map))
	}
	if c := r.masterAt(h.Addr); c != nil {
		return c.engine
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
