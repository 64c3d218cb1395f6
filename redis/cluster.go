package redis

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/fdengine/fullduplex/cluster"
	"github.com/fdengine/fullduplex/fdengine"
	"github.com/fdengine/fullduplex/redis/internal/lease"
	"github.com/fdengine/fullduplex/redis/internal/pubsub"
)

// router is the client of a cluster. It has a node (a client of one master) for each shard, and
// selects a node for each command.
type router struct {
	core

	refresher *cluster.Refresher
	// seedViews holds the last slot map received from each seed address. Its set of keys never
	// changes.
	seedViews  map[string]*atomic.Pointer[cluster.Topology]
	shards     atomic.Pointer[shards]    // written only by apply, whose calls never overlap
	firstDial  atomic.Pointer[firstDial] // set by holdFirstMap
	mapAwaited atomic.Bool               // a dial has waited for the slot map
	closing    atomic.Bool               // new calls are rejected
	stopped    chan struct{}             // closed when all nodes are done

	searchTimeout time.Duration // limits otherLiveShard; one probe timeout, unless a test raises it

	// targets holds the nodes that a redirect named and the slot map lacks. Take its lock before
	// mu, and hold it while replacing the shards field.
	targets struct {
		sync.Mutex
		byAddr map[string]redirectTarget
	}
	mu struct {
		sync.Mutex
		open    map[*node]struct{} // running nodes, including those of removed shards that are still draining
		retired Stats              // summed counters of the nodes that have finished closing
		closed  bool               // no more nodes may be started
	}
	ended sync.WaitGroup // counts the running nodes and the router's own goroutines
}

// onConnectKey is the context key that marks a ctx passed to Options.OnConnect by this router.
type onConnectKey struct{ *router }

// dialing reports whether ctx was passed to Options.OnConnect for any shard. Waiting inside
// OnConnect for another shard could deadlock, because that shard's OnConnect may need the
// connection being set up. r may be nil.
func (r *router) dialing(ctx context.Context) bool {
	return r != nil && ctx.Value(onConnectKey{r}) != nil
}

// shards is a slot map with the node of each shard. It is immutable.
type shards struct {
	cluster.Topology
	nodes    []*node // indexed by shard; a single node until the first slot map arrives
	byAddr   map[string]*node
	fallback int // index of the shard that gets, and redirects, commands whose owner is unknown
}

func newRouter(o Options) *router {
	seeds := o.seeds()
	r := &router{stopped: make(chan struct{})}
	r.router, r.sharded = r, true
	r.init(o, r)
	r.searchTimeout = r.probeTimeout()
	r.initLeases(lease.Options{})
	r.host.Cluster = r
	r.host.LeaveFirstMaster = r.leaveFirstMaster
	r.mu.open = map[*node]struct{}{}
	r.targets.byAddr = map[string]redirectTarget{}
	r.shards.Store(&shards{nodes: []*node{r.addNode("")}})
	r.seedViews = map[string]*atomic.Pointer[cluster.Topology]{}
	for _, addr := range seeds {
		r.seedViews[addr] = new(atomic.Pointer[cluster.Topology])
	}
	r.refresher = cluster.NewRefresher(cluster.RefresherOptions{Seeds: seeds, Map: o.Map, Ask: r.askSlots, Changed: r.changed})
	go watchSilence(r.refresher.Done(), r.primaries, r.refresh)
	r.ended.Go(r.expireTargets)
	go func() {
		<-r.stopped
		r.leases.Wait()
		close(r.done)
	}()
	return r
}

// addNode starts a node for a shard. If target is not empty, the node is instead for that address,
// which a redirect named and the slot map lacks. It returns nil if the router is closed.
func (r *router) addNode(target string) *node {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.mu.closed {
		return nil
	}
	o := r.options
	o.Addrs, o.Engine.Rerouter = nil, r
	c, err := newNode(o, nodeSetup{owner: r, find: func(ctx context.Context, n *node, failed bool) (string, error) {
		return r.find(ctx, n, target, failed)
	}})
	if err != nil {
		panic(err) // unreachable: NewCluster has validated the options
	}
	r.mu.open[c] = struct{}{}
	r.ended.Go(func() {
		<-c.done
		r.mu.Lock()
		defer r.mu.Unlock()
		r.mu.retired.addCounters(c.stats())
		delete(r.mu.open, c)
	})
	return c
}

// find returns the address that node c should dial. If c's shard was removed, that is any master,
// which will redirect c's commands. After a lost connection, find returns the known address at once
// and refreshes the slot map in the background. After a failed dial, it waits for the refresh.
func (r *router) find(ctx context.Context, c *node, target string, failed bool) (string, error) {
	if failed {
		r.refresher.Refresh("")
	}
	unmapped := r.starting() && r.firstDial.Load() == nil
	if c.pool.dialFailed.Load() || unmapped {
		r.mapAwaited.Store(true)
		if _, err := r.refresher.Wait(ctx); err != nil {
			return "", err
		}
	}
	if d := r.firstDial.Load(); d != nil && target == "" && r.starting() {
		return d.addr, nil
	}
	s := r.shards.Load()
	if target != "" && !slices.Contains(s.nodes, c) {
		if shard := s.byAddr[target]; shard != nil {
			c = shard
		} else if !c.pool.dialFailed.Load() {
			return target, nil
		}
	}
	shard := slices.Index(s.nodes, c)
	if shard < 0 {
		shard = s.fallback
	}
	if addr := s.master(shard); addr != "" {
		return addr, nil
	}
	return "", fmt.Errorf("%w: the address of this shard's master is not known", cluster.ErrClusterNotReady)
}

func (s *shards) master(i int) string {
	if all := s.Shards(); i < len(all) {
		return all[i].Nodes[0].Addr
	}
	return ""
}

// changed receives each new topology from the refresher.
func (r *router) changed(old, next cluster.Topology) {
	first := old.Covered() == 0
	fallback := r.likelyUp(next, first)
	if all := next.Shards(); first && r.mapAwaited.Load() && len(all) > 1 && all[fallback].Nodes[0].Addr != "" {
		r.holdFirstMap(next, fallback)
		return
	}
	if d := r.firstDial.Load(); d != nil {
		<-d.applied
	}
	r.apply(old, next, fallback)
}

// apply puts a topology to use. Commands that are queued for a shard stay with that shard's node.
func (r *router) apply(old, next cluster.Topology, fallback int) {
	was := r.shards.Load()
	s, targets := r.replaceShards(old, next, fallback)
	if s == nil {
		return
	}
	follow := func(c *node, shard int) {
		if addr := s.master(shard); addr != "" {
			// Abort the connection only if the old master is stalled and has left the slot map. One
			// that is still in the map was demoted and will answer, even if late.
			conn := c.pool.conn.Load()
			c.moved(addr, conn != nil && s.byAddr[conn.Addr()] == nil && c.silent())
		}
	}
	for i, c := range s.nodes {
		if addr := s.master(i); addr != "" {
			c.logPrimary(addr)
		}
		follow(c, i)
	}
	for addr, t := range targets {
		if shard := s.byAddr[addr]; shard != nil {
			follow(t.node, slices.Index(s.nodes, shard))
		}
	}
	for _, c := range was.nodes {
		if !slices.Contains(s.nodes, c) {
			follow(c, s.fallback) // the shard was removed; any master can redirect its commands
			go c.retire()
		}
	}
}

// replaceShards assigns a node to each shard of the topology next, stores the result in r.shards
// and returns it. It returns nil if the router is closed. It also returns the remaining redirect
// targets, the nodes that are known only from redirects.
func (r *router) replaceShards(old, next cluster.Topology, fallback int) (*shards, map[string]redirectTarget) {
	r.targets.Lock()
	defer r.targets.Unlock()
	was := r.shards.Load()
	s := &shards{Topology: next, byAddr: map[string]*node{}, fallback: fallback}
	from, _ := cluster.Continue(old, next)
	for i, before := range from {
		c := r.targets.byAddr[s.master(i)].node
		switch {
		case before >= 0:
			c = was.nodes[before]
		case i == s.fallback && len(old.Shards()) == 0:
			c = was.nodes[0] // reuse the node that served all commands before the first slot map
		case c != nil:
			delete(r.targets.byAddr, s.master(i))
		default:
			c = r.addNode("")
		}
		if c == nil {
			return nil, nil
		}
		s.nodes = append(s.nodes, c)
		for _, addr := range next.Shards()[i].Addrs() {
			s.byAddr[addr] = c
		}
	}
	r.shards.Store(s)
	return s, maps.Clone(r.targets.byAddr)
}

// nodeOf returns the node whose engine is e, or nil if that node has been closed.
func (r *router) nodeOf(e *fdengine.Engine) *node {
	r.mu.Lock()
	defer r.mu.Unlock()
	for c := range r.mu.open {
		if c.engine == e {
			return c
		}
	}
	return nil
}

// each calls f concurrently for every running node, and waits for the calls.
func (r *router) each(f func(c *node)) {
	r.mu.Lock()
	open := slices.Collect(maps.Keys(r.mu.open))
	r.mu.Unlock()
	var all sync.WaitGroup
	for _, c := range open {
		all.Go(func() { f(c) })
	}
	all.Wait()
}

// drain shuts the router down gracefully. It waits until all nodes are idle before it shuts any
// down, because a command may be redirected from one node to another.
func (r *router) drain(ctx context.Context) (report fdengine.Report, err error) {
	r.closing.Store(true)
	var mu sync.Mutex
	before := map[*node]fdengine.Stats{}
	r.each(func(c *node) {
		s := c.engine.Stats()
		mu.Lock()
		defer mu.Unlock()
		before[c] = s
	})
	r.leases.Close()
	for busy := true; busy && ctx.Err() == nil; {
		r.each(func(c *node) { _ = c.engine.Flush(ctx) })
		busy = false
		r.each(func(c *node) {
			if s := c.engine.Stats(); s.QueueCommands+s.InFlightCommands > 0 {
				mu.Lock()
				defer mu.Unlock()
				busy = true
			}
		})
	}
	r.each(func(c *node) {
		c.leases.Close()
		// Discard Shutdown's report, because it omits the commands that were flushed above.
		_, cut := c.engine.Shutdown(ctx)
		one := c.reportSince(before[c])
		cut = errors.Join(cut, c.leases.Drain(ctx, &one))
		mu.Lock()
		defer mu.Unlock()
		report.Answered += one.Answered
		report.NotSent += one.NotSent
		report.MaybeExecuted += one.MaybeExecuted
		err = errors.Join(err, cut)
	})
	_ = r.abort()
	return report, err
}

func (r *router) drainStarted(ctx context.Context) error {
	var cut atomic.Bool
	r.each(func(c *node) {
		if c.drainStarted(ctx) != nil {
			cut.Store(true)
		}
	})
	if cut.Load() {
		return ctx.Err()
	}
	return nil
}

// abort closes the refresher and the nodes without waiting.
func (r *router) abort() error {
	r.closing.Store(true)
	r.mu.Lock()
	first := !r.mu.closed
	r.mu.closed = true
	r.mu.Unlock()
	r.refresher.Close()
	r.each(func(c *node) { _ = c.close() })
	if first {
		go func() {
			<-r.refresher.Done()
			r.ended.Wait()
			close(r.stopped)
		}()
	}
	return nil
}

func (r *router) primaries() []*node { return r.shards.Load().nodes }
func (r *router) refresh()           { r.refresher.Refresh("") }

func (r *router) primaryOf(key []byte) *node {
	if key == nil {
		return r.any()
	}
	return r.at(key)
}

// Hosts implements pubsub.Cluster.
func (r *router) Hosts() (hosts []*pubsub.Host) {
	for _, n := range r.primaries() {
		hosts = append(hosts, &n.host)
	}
	return hosts
}

// HostOf implements pubsub.Cluster.
func (r *router) HostOf(channel []byte) *pubsub.Host {
	n := r.primaryOf(channel)
	if channel == nil && n.pool.dialFailed.Load() {
		n = r.shards.Load().dialable()
	}
	return &n.host
}

// Reload implements pubsub.Cluster.
func (r *router) Reload(ctx context.Context) error {
	_, _ = r.refresher.Wait(ctx) // if the refresh fails, the previous slot map is used
	r.releaseFirstMap()          // a subscriber needs no shared connection
	call := r.begin(nil)
	return r.awaitTopology(ctx, &call)
}
