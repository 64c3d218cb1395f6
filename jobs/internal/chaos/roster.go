package main

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"

	"github.com/fdengine/fullduplex/jobs/internal/jobdtest"
)

// minMembers and maxMembers bound the size of the cluster, which starts with minMembers nodes.
const minMembers, maxMembers = 3, 5

// roster tracks the intended membership, and which nodes a fault has claimed. Only the claimant may
// signal or restart a node; network and clock faults need no claim.
type roster struct {
	mu struct {
		sync.Mutex
		members, claimed []*jobdtest.Node
	}
}

func (r *roster) members() []*jobdtest.Node {
	r.mu.Lock()
	defer r.mu.Unlock()
	return slices.Clone(r.mu.members)
}

func (r *roster) add(n *jobdtest.Node) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.mu.members = append(r.mu.members, n)
}

func (r *roster) remove(n *jobdtest.Node) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.mu.members = jobdtest.Without(r.mu.members, n)
}

// claim claims the first candidate that is an unclaimed member and passes the filter.
func (r *roster) claim(candidates []*jobdtest.Node, filter func(*jobdtest.Node) bool) *jobdtest.Node {
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, n := range candidates {
		if slices.Contains(r.mu.members, n) && !slices.Contains(r.mu.claimed, n) && filter(n) {
			r.mu.claimed = append(r.mu.claimed, n)
			return n
		}
	}
	return nil
}

func (r *roster) release(n *jobdtest.Node) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.mu.claimed = jobdtest.Without(r.mu.claimed, n)
}

// targets returns the members in random order. Half of the time the leader, if it answers promptly,
// is moved to the front.
func (r *run) targets(ctx context.Context, f fault) []*jobdtest.Node {
	nodes := r.roster.members()
	f.rand.Shuffle(len(nodes), func(i, j int) { nodes[i], nodes[j] = nodes[j], nodes[i] })
	if f.either() {
		ctx, cancel := context.WithTimeout(ctx, jobdtest.Failover/2)
		defer cancel()
		if stats, err := r.cluster.Client.Stats(ctx); err == nil {
			i := max(0, slices.Index(jobdtest.Addrs(nodes), stats.Node))
			nodes[0], nodes[i] = nodes[i], nodes[0]
		}
	}
	return nodes
}

func anyNode(*jobdtest.Node) bool { return true }

// withNode claims a member that passes filter, calls do with it and then releases it.
func (r *run) withNode(ctx context.Context, f fault, filter func(*jobdtest.Node) bool, do func(*jobdtest.Node) error) error {
	candidates := r.targets(ctx, f)
	var n *jobdtest.Node
	if err := jobdtest.Await(ctx, "a target", func() error {
		n = r.roster.claim(candidates, filter)
		if n == nil {
			return errors.New("other faults hold every candidate")
		}
		return nil
	}); err != nil {
		return err
	}
	defer r.roster.release(n)
	if !n.Process().Running() {
		return fmt.Errorf("%s exited without a fault", n)
	}
	r.log.Printf("%s: %s", f.name, n)
	return do(n)
}

// start starts nodes with the current membership as --peers.
func (r *run) start(ctx context.Context, nodes ...*jobdtest.Node) (err error) {
	for _, n := range nodes {
		err = errors.Join(err, n.Start(ctx, r.roster.members()))
	}
	return err
}
