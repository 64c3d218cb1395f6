package redis

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/fdengine/fullduplex/cluster"
	"github.com/fdengine/fullduplex/fdengine"
)

// NewCluster makes a Client of a Redis Cluster, of which Options.Addrs, or Addr, names some nodes. It
// does not dial. Each master has a Client of its own, which follows its shard over failovers, and
// every command goes to the one that its first key belongs to. So the methods do what they do with
// one server, with these differences:
//
//   - the keys of one command, of one Tx and of one Watch must be in one slot, which a {hash tag} in
//     them achieves, and so must all commands of one Stream and the sharded channels of a Subscription;
//   - the methods MGet, Del, Unlink and Exists take keys of any slots outside a transaction, and are then
//     not atomic: see [ErrIncomplete];
//   - what concerns all keys (DBSIZE, KEYS, FLUSHALL, SCRIPT LOAD and the like) runs on every master
//     and gives one reply, when it is sent with Do or DoBatch; a SCAN with Do goes through all masters;
//   - a slot that moves to another shard ends the Streams that use it with the refusal that says so, and while
//     one shard has no master, all others refuse with CLUSTERDOWN too, which ends the Streams there, unless the
//     cluster says cluster-require-full-coverage no. What is behind a refused command may have run already, so
//     that cannot go again in order: Stream.Reset begins anew;
//   - Lend waits with the first command, which says from which master the connection is;
//   - Watch of a missing or already migrated key waits for the end of its slot's migration, up to MaxOutage;
//   - a command that waits in Blocking when its slot begins to move goes on elsewhere when all of it has moved.
//
// Replicas are read from only with Options.ReplicaReads. The user needs the right to CLUSTER SLOTS,
// and to MULTI and EXEC for scripts to follow a slot that has moved: else the redirect is their answer.
// A DB other than 0 needs Valkey 9 with cluster-databases; on other servers commands fail at once.
func NewCluster(o Options) (*Client, error) {
	if o.Addr != "" && len(o.Addrs) == 0 {
		o.Addrs, o.Addr = []string{o.Addr}, ""
	}
	err := o.Validate()
	if o.MasterName != "" {
		err = errors.Join(err, errors.New("redis: MasterName is for Sentinels, a cluster has none"))
	}
	if len(o.Addrs) == 0 {
		return nil, errors.New("redis: Addrs is empty, it must name nodes of the cluster")
	}
	if o.Engine.Rerouter != nil {
		err = errors.Join(err, errors.New("redis: Engine.Rerouter is set; leave it nil, NewCluster provides it"))
	}
	if err != nil {
		return nil, err
	}
	c := &Client{options: o.sealed(), done: make(chan struct{}), producers: new(producerSet)}
	c.shared = c
	c.options.peer = o.newPeer()
	c.options.cursors, c.options.fires = new(cursorLog), new(fireState)
	c.leases = newLeases(c, nil)
	c.router = newRouter(c.options)
	go func() {
		<-c.router.done
		<-c.leases.alive.Done()
		c.leases.users.Wait()
		close(c.done)
	}()
	return c, nil
}

// Masters returns a Client for each master of a cluster, for what concerns each of them, such as
// CLIENT LIST. They belong to c: do not close them, and ask again after a while, since shards come and
// go. Of one server it is c alone.
func (c *Client) Masters() []*Client {
	if c.router == nil {
		return []*Client{c}
	}
	return slices.Clone(c.router.shards.Load().clients)
}

// MasterOf returns that of the Masters which has a key, as far as is known; nil: any that serves.
func (c *Client) MasterOf(key []byte) *Client {
	switch {
	case c.router == nil:
		return c
	case key == nil:
		return c.router.any()
	}
	return c.router.at(key)
}

// router knows which master serves a command.
type router struct {
	options   Options // of each master's client
	refresher *cluster.Refresher
	seedViews map[string]*atomic.Pointer[cluster.Topology] // the last answer of each seed; the keys are fixed
	shards    atomic.Pointer[shards]                       // written by the refresher's goroutine alone
	closing   atomic.Bool                                  // nothing new is taken
	done      chan struct{}                                // closed when all clients have ended

	targets struct { // locked before mu, and while shards is replaced
		sync.Mutex
		byAddr map[string]redirectTarget
	}
	mu struct {
		sync.Mutex
		open    map[*Client]struct{} // also those of shards that are gone, until they have ended
		retired Stats                // the counters of clients that have ended
		closed  bool                 // no more are made
	}
	ended sync.WaitGroup // clients
}

// hookOf marks the ctx of each Options.OnConnect in a cluster.
type hookOf struct{ *router }

// dialing says whether ctx comes from an OnConnect of any master. Who waits there for the connection of
// another master may wait for himself: its own OnConnect may need the one that is being made.
func (r *router) dialing(ctx context.Context) bool { return r != nil && ctx.Value(hookOf{r}) != nil }

// shards is who serves which slot. It never changes.
type shards struct {
	cluster.Topology
	clients  []*Client // of each shard, in the order of the Topology; before there is one, one client for all
	byAddr   map[string]*Client
	fallback int // the shard for commands that have none yet; its master redirects them
}

func newRouter(o Options) *router {
	seeds, _ := cluster.ParseAddrs(o.Addrs, 6379)
	r := &router{options: o, done: make(chan struct{})}
	r.options.Addrs, r.options.Engine.Rerouter = nil, r
	r.mu.open = map[*Client]struct{}{}
	r.targets.byAddr = map[string]redirectTarget{}
	r.shards.Store(&shards{clients: []*Client{r.newClient("")}})
	r.seedViews = map[string]*atomic.Pointer[cluster.Topology]{}
	for _, addr := range seeds {
		r.seedViews[addr] = new(atomic.Pointer[cluster.Topology])
	}
	r.refresher = cluster.NewRefresher(cluster.RefresherOptions{Seeds: seeds, Map: o.Map, Ask: r.recordSeeds(o), Changed: r.changed})
	go watch(r.refresher.Done(), func() []*Client { return r.shards.Load().clients }, func() { r.refresher.Refresh("") })
	r.ended.Go(r.expireTargets)
	return r
}

// newClient makes the client of one shard, or of the redirect target at an address; nil when the
// router is closed.
func (r *router) newClient(target string) *Client {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.mu.closed {
		return nil
	}
	var c *Client
	o := r.options
	o.find = func(ctx context.Context, failed bool) (string, error) { return r.find(ctx, c, target, failed) }
	c, err := New(o)
	if err != nil {
		panic(err) // NewCluster has validated them
	}
	r.mu.open[c] = struct{}{}
	r.ended.Go(func() {
		<-c.Done()
		r.mu.Lock()
		defer r.mu.Unlock()
		r.mu.retired.addCounters(c.Stats())
		delete(r.mu.open, c)
	})
	return c
}

// find says where the shard of c is served. One that is gone is served by any master, which says
// where each command belongs now. A connection that was lost is dialed again while others are asked: a
// master that has lost its role knows it when it serves again. When that fails, their answer is waited for.
func (r *router) find(ctx context.Context, c *Client, target string, failed bool) (string, error) {
	if failed {
		r.refresher.Refresh("")
	}
	if c.pool.unreached.Load() || r.shards.Load().Covered() == 0 {
		if _, err := r.refresher.Wait(ctx); err != nil {
			return "", err
		}
	}
	s := r.shards.Load()
	if target != "" && !slices.Contains(s.clients, c) {
		if shard := s.byAddr[target]; shard != nil {
			c = shard
		} else if !c.pool.unreached.Load() {
			return target, nil
		}
	}
	shard := slices.Index(s.clients, c)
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

// changed applies a new topology. Commands queued for a shard stay with its client.
func (r *router) changed(old, next cluster.Topology) {
	was := r.shards.Load()
	s, targets := r.replaceShards(old, next)
	if s == nil {
		return
	}
	follow := func(c *Client, shard int) {
		if addr := s.master(shard); addr != "" {
			// An old master that is still in the slot map was demoted and will answer, even if late.
			conn := c.pool.conn.Load()
			c.moved(addr, conn != nil && s.byAddr[conn.Addr()] == nil && c.silent())
		}
	}
	for i, c := range s.clients {
		follow(c, i)
	}
	for addr, t := range targets {
		if shard := s.byAddr[addr]; shard != nil {
			follow(t.client, slices.Index(s.clients, shard))
		}
	}
	for _, c := range was.clients {
		if !slices.Contains(s.clients, c) {
			follow(c, s.fallback) // any master redirects its commands
			go c.retire()
		}
	}
}

// replaceShards gives each shard of next a client and publishes the result, which is nil if the
// router is closed. It also returns the remaining redirect targets.
func (r *router) replaceShards(old, next cluster.Topology) (*shards, map[string]redirectTarget) {
	fallback := r.likelyUp(next, old.Covered() == 0)
	r.targets.Lock()
	defer r.targets.Unlock()
	was := r.shards.Load()
	s := &shards{Topology: next, byAddr: map[string]*Client{}, fallback: fallback}
	from, _ := cluster.Continue(old, next)
	for i, before := range from {
		c := r.targets.byAddr[s.master(i)].client
		switch {
		case before >= 0:
			c = was.clients[before]
		case i == s.fallback && len(old.Shards()) == 0:
			c = was.clients[0] // the one for all, before there were shards
		case c != nil:
			delete(r.targets.byAddr, s.master(i))
		default:
			c = r.newClient("")
		}
		if c == nil {
			return nil, nil
		}
		s.clients = append(s.clients, c)
		for _, addr := range next.Shards()[i].Addrs() {
			s.byAddr[addr] = c
		}
	}
	r.shards.Store(s)
	return s, maps.Clone(r.targets.byAddr)
}

// each calls f for all clients that have not ended, at the same time, and returns when all calls have.
func (r *router) each(f func(c *Client)) {
	r.mu.Lock()
	open := slices.Collect(maps.Keys(r.mu.open))
	r.mu.Unlock()
	var all sync.WaitGroup
	for _, c := range open {
		all.Go(func() { f(c) })
	}
	all.Wait()
}

// shutdown waits until no master owes anything any more, and only then ends the clients, since what
// one refuses may belong to another.
func (r *router) shutdown(ctx context.Context, subscriptions *leases) (report fdengine.Report, err error) {
	r.closing.Store(true)
	var mu sync.Mutex
	before := map[*Client]fdengine.Stats{}
	r.each(func(c *Client) {
		s := c.engine.Stats()
		mu.Lock()
		defer mu.Unlock()
		before[c] = s
	})
	subscriptions.close()
	for busy := true; busy && ctx.Err() == nil; {
		r.each(func(c *Client) { _ = c.engine.Flush(ctx) })
		busy = false
		r.each(func(c *Client) {
			if s := c.engine.Stats(); s.QueueCommands+s.InFlightCommands > 0 {
				mu.Lock()
				defer mu.Unlock()
				busy = true
			}
		})
	}
	r.each(func(c *Client) {
		c.leases.close()
		_, cut := c.engine.Shutdown(ctx) // which reports what has ended since now only
		was, now := before[c], c.engine.Stats()
		one := fdengine.Report{
			Answered: int(now.Answered - was.Answered), NotSent: int(now.NotSent - was.NotSent), MaybeExecuted: int(now.Maybe - was.Maybe),
		}
		cut = errors.Join(cut, c.leases.drain(ctx, &one))
		mu.Lock()
		defer mu.Unlock()
		report.Answered += one.Answered
		report.NotSent += one.NotSent
		report.MaybeExecuted += one.MaybeExecuted
		err = errors.Join(err, cut)
	})
	r.close()
	return report, err
}

// close ends the finder and the clients, without waiting.
func (r *router) close() {
	r.closing.Store(true)
	r.mu.Lock()
	first := !r.mu.closed
	r.mu.closed = true
	r.mu.Unlock()
	r.refresher.Close()
	r.each(func(c *Client) { _ = c.Close() })
	if first {
		go func() {
			<-r.refresher.Done()
			r.ended.Wait()
			close(r.done)
		}()
	}
}
