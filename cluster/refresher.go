package cluster

import (
	"context"
	"fmt"
	"math/rand/v2"
	"reflect"
	"slices"
	"sync"
	"time"

	"github.com/fdengine/fullduplex/panics"
)

// RefresherOptions configure a Refresher. Seeds and Ask are required.
type RefresherOptions struct {
	Seeds []string // initial addresses, queried again whenever no known node answers
	// Ask queries the server at addr for its view of the topology, with the addresses as the server
	// announces them. It is called concurrently and must return promptly once ctx is done.
	Ask func(ctx context.Context, addr string) (Topology, error)
	// Map, if not nil, translates announced addresses that clients cannot reach; see [Announced].
	Map func(addr string) string
	// Changed, if not nil, is called with each new topology before Topology or Wait can return it.
	// Calls never overlap. Wait blocks until Changed returns, so Changed must not wait for a call
	// of Wait. If Changed panics, the old topology stays in use and the update is retried.
	Changed func(old, next Topology)
}

// Refresher keeps the topology of a Redis Cluster up to date. A single goroutine does all updates,
// so a slow answer cannot replace a newer one. It polls on request and, after the first request,
// every 30 s. Each round queries the target of the latest redirect, if any, and then three random
// nodes unless that answer covers all slots. Rounds are at least 100 ms apart, more in large
// clusters, with random jitter.
//
// An answer that covers fewer slots than the current topology comes from a node with a partial
// view, and is ignored unless no better one has arrived for 10 s. An answer that has no node in
// common with the current topology comes from another cluster, and is ignored as long as a known
// node answers. All methods are safe for concurrent use.
type Refresher struct {
	o      RefresherOptions
	poller poller[Topology]

	// These fields are owned by the poller's goroutine.
	lessCoverage debounce // delays accepting a topology that covers fewer slots
	foreignSeed  debounce // delays adopting another cluster that answers at a seed
	noMember     bool     // no member answered last round, so query the seeds and all known nodes

	mu struct {
		sync.Mutex
		topology Topology
		redirect string // target address of the latest redirect; "" once a round has taken it
	}
}

// NewRefresher starts a Refresher. It queries no server until the first call of Refresh or Wait.
func NewRefresher(o RefresherOptions) *Refresher {
	r := &Refresher{o: o}
	r.o.Seeds = slices.Clone(o.Seeds)
	r.poller.poll, r.poller.pace = r.poll, r.pace
	r.poller.start()
	return r
}

// Topology returns the topology in use.
func (r *Refresher) Topology() Topology {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.mu.topology
}

// Refresh requests a background reload of the topology, for example after a redirect, a failed
// dial, a CLUSTERDOWN error or an overdue reply. addr is the target of the redirect, as [Announced]
// returns it, or "" if there was no redirect. Refresh never blocks.
func (r *Refresher) Refresh(addr string) {
	r.mu.Lock()
	if addr != "" {
		r.mu.redirect = addr
	}
	r.mu.Unlock()
	r.poller.trigger()
}

// Wait requests a reload and returns the topology after a round of queries that started after the
// call. While no topology is known, a round that is already in progress suffices. Concurrent
// callers share a round. The error is ctx.Err(), ErrClosed, ErrClusterNotReady if no slot has a
// master, a panic in Changed, or the errors of the queries if no server answered.
func (r *Refresher) Wait(ctx context.Context) (Topology, error) {
	return r.poller.wait(ctx, r.Topology().covered == 0)
}

// Close stops the background goroutine and makes pending calls of Wait return ErrClosed. It does
// not wait for a running Changed callback; use Done for that.
func (r *Refresher) Close() { r.poller.cancel() }

// Done returns a channel that is closed after Close, once the last Changed callback has returned.
func (r *Refresher) Done() <-chan struct{} { return r.poller.done }

// pace returns the minimum gap between rounds and the maximum jitter. Both grow with the number of
// nodes, because thousands of clients may notice a failover at once, and the query costs the
// servers more in a larger cluster.
func (r *Refresher) pace() (gap, jitter time.Duration) {
	nodes := 0
	for _, s := range r.Topology().shards {
		nodes += len(s.Nodes)
	}
	if nodes == 0 {
		return 20 * time.Millisecond, 0 // callers are blocked until the first topology loads
	}
	gap = min(max(100*time.Millisecond, time.Duration(nodes)*2*time.Millisecond), 5*time.Second)
	return gap, gap
}

// poll queries the cluster once and installs the best acceptable answer. It returns the topology in
// use afterwards, and the interval until the next periodic round.
func (r *Refresher) poll(ctx context.Context) (_ Topology, interval time.Duration, err error) {
	r.mu.Lock()
	old, redirect := r.mu.topology, r.mu.redirect
	r.mu.redirect = ""
	r.mu.Unlock()

	const retryInterval = time.Second
	var all []result[Topology]
	var asked []string
	if redirect != "" {
		asked = []string{redirect}
		all = r.askAll(ctx, old, asked, 500*time.Millisecond)
	}
	if !hasFullCoverage(all) {
		others := r.pickNodes(old, redirect)
		asked, all = append(asked, others...), append(all, r.askAll(ctx, old, others, 2*time.Second)...)
	}
	if old.covered == 0 {
		rejectOutvoted(asked, all)
	}
	found, cause := splitResults(all)
	if len(found) == 0 && r.noMember {
		if next, ok := r.replacement(old, asked, all); ok {
			found = []Topology{next}
		}
	} else {
		r.foreignSeed = debounce{}
	}
	r.noMember = len(found) == 0 || !old.related(found[0])
	if len(found) == 0 {
		return old, retryInterval, cause
	}
	next := bestTopology(found, redirect != "" && all[0].err == nil)
	if next.covered == 0 {
		return old, retryInterval, fmt.Errorf("%w: no slot has a master", ErrClusterNotReady)
	}
	if !r.lessCoverage.accept(next.covered < old.covered, 10*time.Second) {
		return old, retryInterval, nil
	}
	if !reflect.DeepEqual(next.shards, old.shards) {
		next = next.inheritSlots(old)
		if err := r.install(old, next); err != nil {
			return old, retryInterval, err
		}
		old, r.noMember = next, false
	}
	return old, 30 * time.Second, nil
}

// install calls the Changed callback and then makes next the current topology. If the callback
// panics, install returns the panic as an error and keeps old.
func (r *Refresher) install(old, next Topology) error {
	if r.o.Changed != nil {
		if err := panics.Isolate("Changed", func() error { r.o.Changed(old, next); return nil }); err != nil {
			return err
		}
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	r.mu.topology = next
	return nil
}

// askAll queries addrs for their topologies, waiting at most for limit, and converts the announced
// node addresses to dialable ones. The result for a topology that is unrelated to old has both the
// answer and errForeign.
func (r *Refresher) askAll(ctx context.Context, old Topology, addrs []string, limit time.Duration) []result[Topology] {
	return askAll(ctx, addrs, limit, func(ctx context.Context, addr string) (Topology, error) {
		t, err := r.o.Ask(ctx, addr)
		if err != nil {
			return t, err
		}
		rows := slices.Clone(t.shards)
		for i, s := range rows {
			rows[i].Nodes = slices.Clone(s.Nodes)
			for j, n := range s.Nodes {
				rows[i].Nodes[j].Addr = Announced(n.Addr, addr, r.o.Map)
			}
		}
		if t = NewTopology(rows); !old.related(t) {
			return t, errForeign
		}
		return t, nil
	}, func(all []result[Topology]) bool {
		return hasFullCoverage(all) && (old.covered > 0 || seedsAgree(addrs, all))
	})
}

// hasFullCoverage reports whether any successful result has a master for every slot.
func hasFullCoverage(all []result[Topology]) bool {
	return slices.ContainsFunc(all, func(s result[Topology]) bool { return s.err == nil && s.answer.covered == Slots })
}

// pickNodes returns the addresses to query: three random nodes of t, or the seeds if t has no
// addresses. If no member answered in the last round, it returns all seeds and up to MaxAddrs nodes
// of t. redirect, which was already queried, is left out unless it is the only candidate.
func (r *Refresher) pickNodes(t Topology, redirect string) []string {
	addrs, limit := t.addrs(), 3
	if len(addrs) == 0 {
		addrs, limit = slices.Clone(r.o.Seeds), MaxAddrs
	}
	rand.Shuffle(len(addrs), func(i, j int) { addrs[i], addrs[j] = addrs[j], addrs[i] })
	if r.noMember {
		addrs = append(addrs[:min(MaxAddrs, len(addrs))], r.o.Seeds...)
		slices.Sort(addrs)
		addrs, limit = slices.Compact(addrs), len(addrs)
	}
	if len(addrs) > 1 {
		addrs = slices.DeleteFunc(addrs, func(a string) bool { return a == redirect })
	}
	return addrs[:min(limit, len(addrs))]
}
