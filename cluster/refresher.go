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
	Seeds []string // addresses to begin with, and to come back to when no known node answers
	// Ask returns the topology as the server at addr sees it, with the addresses that it announces.
	// It is called from several goroutines and must return soon after ctx ends.
	Ask func(ctx context.Context, addr string) (Topology, error)
	// Map translates addresses that clients cannot reach; see Announced. nil: none.
	Map func(addr string) string
	// Changed is called with each new topology before anybody else sees it, one call at a time. The
	// answer is handed to those who Wait when it has returned: it must not wait for them. When it
	// panics the old topology stays, and the new one is tried again.
	Changed func(old, next Topology)
}

// Refresher keeps the topology of a Redis Cluster up to date. One goroutine owns it, so that no slow
// answer can replace a newer one. It asks when there is a reason, and every 30 s once it has begun:
// the node that a redirect has named, and when that gives no complete answer, three others at
// random. Rounds are at least 100 ms apart, longer in large clusters, and delayed at random.
//
// An answer that covers fewer slots than the topology in use comes from a node that does not know
// all of the cluster, so it is dropped, unless no better one has come for 10 s. An answer that has no
// node in common with it comes from another cluster, and is dropped as long as a known node answers.
// All methods are safe for concurrent use.
type Refresher struct {
	o      RefresherOptions
	rounds rounds[Topology]

	// Owned by the goroutine.
	worse   doubt // about answers that cover fewer slots
	foreign doubt // about a seed in another cluster
	lost    bool  // no member answered in the last round: ask the seeds and all known nodes

	mu struct {
		sync.Mutex
		topology Topology
		named    string // by the last redirect; "" once it was asked
	}
}

// NewRefresher starts a Refresher, which asks nothing before the first Refresh or Wait.
func NewRefresher(o RefresherOptions) *Refresher {
	r := &Refresher{o: o}
	r.o.Seeds = slices.Clone(o.Seeds)
	r.rounds.ask, r.rounds.pace = r.ask, r.pace
	r.rounds.start()
	return r
}

// Topology returns the topology in use.
func (r *Refresher) Topology() Topology {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.mu.topology
}

// Refresh is a reason to ask: a redirect, a dial that failed, a CLUSTERDOWN, an answer that does not
// come. addr is the node that a redirect has named, as Announced returns it, else "". It never
// blocks.
func (r *Refresher) Refresh(addr string) {
	r.mu.Lock()
	if addr != "" {
		r.mu.named = addr
	}
	r.mu.Unlock()
	r.rounds.soon()
}

// Wait returns the topology after a round of questions that began after the call, or after the one
// under way while no topology is known. All who wait share it. Errors: ctx.Err(); ErrClosed; what the
// servers said, when none gave an answer.
func (r *Refresher) Wait(ctx context.Context) (Topology, error) {
	return r.rounds.wait(ctx, r.Topology().covered == 0)
}

// Close ends the goroutine and all who Wait. It does not wait for a call of Changed: see Done.
func (r *Refresher) Close() { r.rounds.cancel() }

// Done is closed when Changed will not be called any more.
func (r *Refresher) Done() <-chan struct{} { return r.rounds.done }

// pace: thousands of clients learn of a failover at the same moment, and the answer is the more work
// the larger the cluster is.
func (r *Refresher) pace() (gap, jitter time.Duration) {
	nodes := 0
	for _, s := range r.Topology().shards {
		nodes += len(s.Nodes)
	}
	if nodes == 0 {
		return 20 * time.Millisecond, 0 // somebody waits for the first answer
	}
	gap = min(max(100*time.Millisecond, time.Duration(nodes)*2*time.Millisecond), 5*time.Second)
	return gap, gap
}

// ask is one round.
func (r *Refresher) ask(ctx context.Context) (_ Topology, again time.Duration, err error) {
	r.mu.Lock()
	old, named := r.mu.topology, r.mu.named
	r.mu.named = ""
	r.mu.Unlock()

	const soon = time.Second
	var all []said[Topology]
	var asked []string
	if named != "" {
		asked = []string{named}
		all = r.askAll(ctx, old, asked, 500*time.Millisecond)
	}
	if !complete(all) {
		others := r.others(old, named)
		asked, all = append(asked, others...), append(all, r.askAll(ctx, old, others, 2*time.Second)...)
	}
	if old.covered == 0 {
		rejectOutvoted(asked, all)
	}
	found, why := answers(all)
	if len(found) == 0 && r.lost {
		if next, ok := r.replacement(old, asked, all); ok {
			found = []Topology{next}
		}
	} else {
		r.foreign = doubt{}
	}
	r.lost = len(found) == 0 || !old.related(found[0])
	if len(found) == 0 {
		return old, soon, why
	}
	next := best(found, named != "" && all[0].err == nil)
	if next.covered == 0 {
		return old, soon, fmt.Errorf("%w: no slot has a master", ErrClusterNotReady)
	}
	if !r.worse.believe(next.covered < old.covered, 10*time.Second) {
		return old, soon, nil
	}
	if !reflect.DeepEqual(next.shards, old.shards) {
		next = next.inherit(old)
		if err := r.change(old, next); err != nil {
			return old, soon, err
		}
		old, r.lost = next, false
	}
	return old, 30 * time.Second, nil
}

func (r *Refresher) change(old, next Topology) error {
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

// askAll asks addrs, and makes of the addresses that they announce those to dial. An answer that is
// unrelated to old comes with errForeign.
func (r *Refresher) askAll(ctx context.Context, old Topology, addrs []string, limit time.Duration) []said[Topology] {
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
	}, func(all []said[Topology]) bool {
		return complete(all) && (old.covered > 0 || seedsAgree(addrs, all))
	})
}

// complete says whether somebody knows a master for every slot.
func complete(all []said[Topology]) bool {
	return slices.ContainsFunc(all, func(s said[Topology]) bool { return s.err == nil && s.answer.covered == Slots })
}

// others picks the nodes to ask: three at random of the known nodes, or at first the seeds. After
// a round without an answer it is all seeds and up to MaxAddrs known nodes.
func (r *Refresher) others(t Topology, named string) []string {
	addrs, limit := t.addrs(), 3
	if len(addrs) == 0 {
		addrs, limit = slices.Clone(r.o.Seeds), MaxAddrs
	}
	rand.Shuffle(len(addrs), func(i, j int) { addrs[i], addrs[j] = addrs[j], addrs[i] })
	if r.lost {
		addrs = append(addrs[:min(MaxAddrs, len(addrs))], r.o.Seeds...)
		slices.Sort(addrs)
		addrs, limit = slices.Compact(addrs), len(addrs)
	}
	if len(addrs) > 1 {
		addrs = slices.DeleteFunc(addrs, func(a string) bool { return a == named })
	}
	return addrs[:min(limit, len(addrs))]
}
