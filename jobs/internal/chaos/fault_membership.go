package main

import (
	"context"
	"slices"

	"github.com/fdengine/fullduplex/jobs/internal/jobdtest"
)

// degrade runs the change function, which reduces the cluster's redundancy, and blocks other such
// changes until every member has reported ready. Other faults continue meanwhile, even on a node
// that is joining.
func (r *run) degrade(ctx context.Context, change func() error) error {
	r.degraded.Lock()
	defer r.degraded.Unlock()
	if err := ctx.Err(); err != nil {
		return err
	}
	if err := change(); err != nil {
		return err
	}
	for _, n := range r.roster.members() {
		if err := jobdtest.Await(ctx, n.Name+" to be ready", func() error {
			_, err := n.Get("/readyz")
			return err
		}); err != nil {
			return err
		}
	}
	return nil
}

func (r *run) changeMembership(ctx context.Context, f fault) error {
	return r.degrade(ctx, func() error {
		if size := len(r.roster.members()); size == minMembers || size < maxMembers && f.rand.IntN(3) == 0 {
			return r.addMember(ctx, f)
		}
		f.name = "remove member"
		return r.withNode(ctx, f, anyNode, func(n *jobdtest.Node) error { return r.removeMember(ctx, n) })
	})
}

func (r *run) addMember(ctx context.Context, f fault) error {
	members, spares := r.roster.members(), r.cluster.Nodes
	for _, n := range members {
		spares = jobdtest.Without(spares, n)
	}
	n := pick(f, spares)
	r.log.Printf("add member: %s", n)
	if err := n.Start(ctx, append(members, n)); err != nil {
		return err
	}
	r.roster.add(n)
	return nil
}

// removeMember removes n with jobd member remove, retrying while other faults make the command
// fail. A failed attempt may still have taken effect.
func (r *run) removeMember(ctx context.Context, n *jobdtest.Node) error {
	if err := jobdtest.Await(ctx, "the removal of "+n.Name, func() error {
		_, err := r.cluster.Command(ctx, "member", "remove", "--to", r.cluster.URL(), n.Addr)
		if err != nil && !n.Process().Running() {
			members, listErr := r.cluster.Members(ctx)
			if listErr == nil && !slices.ContainsFunc(members, func(m jobdtest.Member) bool { return m.Addr == n.Addr }) {
				return nil
			}
		}
		return err
	}); err != nil {
		return err
	}
	r.roster.remove(n)
	if err := n.AwaitFailure(ctx, "was removed"); err != nil {
		return err
	}
	return n.Wipe()
}
