package redis

import (
	"context"
	"time"

	"github.com/fdengine/fullduplex/pool"
	"github.com/fdengine/fullduplex/redis/internal/dial"
	"github.com/fdengine/fullduplex/redis/internal/discover"
)

// initDiscovery prepares n to find its primary. It runs before the pools are made.
func (n *node) initDiscovery(setup nodeSetup) {
	n.roles = &roleChecker{node: n, suspect: make(chan *pool.Conn, 1)}
	if n.options.ReplicaReads {
		n.replicas = newReplicaSet(n)
	}
	moved := func(addr string) { n.moved(addr, true) } // writes that the old primary still accepts would be lost
	switch o := &n.options; {
	case o.MasterName != "":
		n.finder = discover.NewSentinels(n.dial, o.sentinels(), o.Addrs, moved)
	case len(o.Addrs) > 0:
		n.finder = discover.NewPrimaries(n.dial, o.Addrs, moved)
	}
	n.dial.Inspector, n.dial.Pool.Addr, n.dial.Pool.Find = n.roles, "", n.roles.resolve
	if !n.discovers() {
		return
	}
	n.dial.Verify = []dial.Step{discover.PrimaryOnly()}
	if n.owner != nil {
		n.dial.Handshake.CheckMember = n.owner.checkMember
	}
	n.dial.Pool.Find = func(ctx context.Context, failed bool) (addr string, err error) {
		if n.finder != nil {
			addr, err = n.finder.Find(ctx, failed)
		} else {
			addr, err = setup.find(ctx, n, failed)
		}
		if err == nil {
			n.primary.Store(&addr)
		}
		return addr, err
	}
}

// discovers reports whether n looks for its primary among several servers.
func (n *node) discovers() bool { return n.finder != nil || n.owner != nil }

func (n *node) newProbe() *discover.Probe {
	p := &discover.Probe{Dial: n.dial}
	if r := n.owner; r != nil {
		p.Shards = func() int { return len(r.shards.Load().Shards()) }
	}
	return p
}

// startDiscovery starts the background role checks. newNode calls it when n is complete.
func (n *node) startDiscovery() {
	r := n.roles
	ctx, cancel := context.WithCancel(context.Background())
	r.cancel = cancel
	if s := n.replicas; s != nil {
		r.running.Go(s.run)
	}
	if n.owner != nil {
		return
	}
	if n.finder == nil {
		n.moved(n.options.Addr, false) // else the first dial counts as a move, which skips the next backoff
		n.sharedDial().AllowBare(func() string { return *n.primary.Load() })
		r.running.Go(func() { n.dial.RecheckBare(ctx, n.pool.Pool, n.leases.Conns) })
	}
	r.running.Go(func() { r.run(ctx) })
	if n.finder != nil {
		r.running.Go(func() { watchSilence(ctx.Done(), n.primaries, n.finder.Refresh) })
		if n.options.MasterName == "" {
			r.running.Go(func() { r.poll(ctx) })
		}
	}
}

// stopDiscovery stops the role checks and waits for their goroutines.
func (n *node) stopDiscovery() {
	n.roles.cancel()
	n.roles.running.Wait()
	if n.finder != nil {
		n.finder.Close()
		<-n.finder.Done()
	}
}

// watchSilence calls refresh while a reply of one of the nodes is long overdue, until over is
// closed. A halted server refuses nothing, and may have been replaced.
func watchSilence(over <-chan struct{}, clients func() []*node, refresh func()) {
	tick := time.NewTicker(maxSilence / 4)
	defer tick.Stop()
	for {
		select {
		case <-tick.C:
		case <-over:
			return
		}
		anySilent := false
		for _, c := range clients() {
			s := c.engine.Stats()
			silent := s.OldestAge > maxSilence
			c.pool.stalled.Store(silent || s.Outage > maxSilence || c.pool.stalled.Load() && s.State != "running")
			anySilent = anySilent || silent
		}
		if anySilent {
			refresh()
		}
	}
}

// maxSilence is how long a reply may be overdue before the topology is checked.
const maxSilence = time.Second

// silent reports whether the server may have halted. Its replies are then not awaited after a
// failover.
func (n *node) silent() bool { return n.engine.Stats().OldestAge > maxSilence }
