package redis

import (
	"context"
	"errors"
	"sync"

	"github.com/fdengine/fullduplex/carry"
	"github.com/fdengine/fullduplex/fdengine"
	"github.com/fdengine/fullduplex/redis/internal/command"
	"github.com/fdengine/fullduplex/redis/internal/failure"
)

// do is Client.Do in a cluster.
func (r *router) do(ctx context.Context, cmd fdengine.Command) error {
	if c, ok := cmd.(*Cmd); ok {
		switch {
		case c.described().Scope >= command.AllShards:
			return r.fanOut(ctx, c)
		case c.split && c.needsSplit():
			errs := make([]error, 1)
			r.splitPipeline(ctx, []*Cmd{c}, errs, r.forReplicas(ctx, c))
			return errs[0]
		case r.options.ReplicaReads && r.forReplicas(ctx, c):
			return r.on(c, func(master *node) error { return master.replicas.read(ctx, c) })
		}
	}
	sent, _ := wrapForCluster(cmd, nil)
	if m, ok := sent.(*wrappedScript); ok && !m.fast { // without the right to MULTI it cannot follow a redirect
		if err := r.awaitTopology(ctx); errors.Is(err, fdengine.ErrUnavailable) {
			return failure.WithFate(ctx, carry.NotSent, err)
		}
	}
	send := func(master *node) error { return master.engine.Do(ctx, sent) }
	err := r.on(cmd, send)
	if err != nil && (errors.Is(err, errForAll) || errors.Is(err, errEachHasIt)) && r.awaitTopology(ctx) == nil {
		return r.on(cmd, send) // the cluster may turn out to have a single shard
	}
	return err
}

// doBatch is Client.DoBatch in a cluster. A command for all shards runs after the commands before
// it have finished, and before the later ones start.
func (r *router) doBatch(ctx context.Context, cmds []*Cmd, errs []error) error {
	if errs == nil {
		errs = make([]error, len(cmds))
	}
	if err := r.awaitTopology(ctx); err != nil {
		err = failure.WithFate(ctx, carry.NotSent, err)
		for i := range errs {
			errs[i] = err
		}
		return err
	}
	from, replicas := 0, r.forReplicas(ctx, cmds...)
	for i, cmd := range cmds {
		if cmd.described().Scope >= command.AllShards {
			r.splitPipeline(ctx, cmds[from:i], errs[from:i], replicas)
			errs[i], from = r.fanOut(ctx, cmd), i+1
		}
	}
	r.splitPipeline(ctx, cmds[from:], errs[from:], replicas)
	return fdengine.BatchError(errs[:len(cmds)]...)
}

// pipeline sends each master, or else its replicas, its commands in order, and waits for all.
func (r *router) pipeline(ctx context.Context, cmds []*Cmd, errs []error, replicas bool) {
	type part struct {
		cmds    []*Cmd
		indexes []int // in errs
	}
	parts := map[*node]*part{}
	shards := r.shards.Load() // one map for all, so that the commands on a key stay in one part
	for i, cmd := range cmds {
		master, err := r.nodeIn(shards, cmd)
		if errs[i] = err; err != nil {
			continue
		}
		p := parts[master]
		if p == nil {
			p = new(part)
			parts[master] = p
		}
		p.cmds, p.indexes = append(p.cmds, cmd), append(p.indexes, i)
	}
	var all sync.WaitGroup
	for master, p := range parts {
		all.Go(func() {
			outcomes := make([]error, len(p.cmds))
			if replicas {
				master.replicas.readBatch(ctx, p.cmds, outcomes)
			} else {
				_ = master.sendBatch(ctx, p.cmds, outcomes)
			}
			for i, err := range outcomes {
				errs[p.indexes[i]] = err
			}
		})
	}
	all.Wait()
}
