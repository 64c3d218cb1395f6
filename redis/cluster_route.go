package redis

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"strings"
	"sync"
	"sync/atomic"

	"github.com/fdengine/fullduplex/carry"
	"github.com/fdengine/fullduplex/cluster"
	"github.com/fdengine/fullduplex/fdengine"
	"github.com/fdengine/fullduplex/redis/internal/command"
	"github.com/fdengine/fullduplex/redis/internal/failure"
	"github.com/fdengine/fullduplex/redis/internal/retry"
	"github.com/fdengine/fullduplex/redis/internal/vconnhook"
)

// on calls f with the node that serves cmd. It tries again if that shard left the cluster before it
// accepted the command.
func (r *router) on(ctx context.Context, call *retry.Record, cmd fdengine.Command, f func(c *node) error) error {
	for {
		c, err := r.nodeFor(cmd)
		if err != nil {
			return call.Conclude(err)
		}
		if err = f(c); err == nil || !r.left(c.engine, err) {
			return err
		}
		if again, err := call.Next(ctx, retry.NotRun(err, retry.Again)); !again {
			return err
		}
	}
}

// left reports whether err means that a command was not sent because the shard with engine e has
// left the cluster.
func (r *router) left(e *fdengine.Engine, err error) bool {
	return errors.Is(err, fdengine.ErrClosed) && fdengine.FateOf(err) == fdengine.NotSent && !r.closing.Load() &&
		!slices.ContainsFunc(r.primaries(), func(n *node) bool { return n.engine == e })
}

var (
	errManySlots       = errors.New("redis: the keys of a transaction are in different slots of the cluster; give them the same {hash tag}")
	errPerMaster       = errors.New("redis: in a cluster this command applies to one master at a time; send it to each of Client.Masters")
	errIteratesMasters = errors.New("redis: in a cluster this command iterates over the masters; use Client.Do, or ScanIter")
	errForAll          = errors.New("redis: in a cluster this command runs on all masters; use Client.Do or DoBatch outside a transaction, or each of Client.Masters")
)

// keyed is a command that may have a key.
type keyed interface{ Key() (key []byte, ok bool) }

// nodeFor returns the node that serves cmd. Any node serves a command without a key.
func (r *router) nodeFor(cmd fdengine.Command) (*node, error) {
	return r.nodeIn(r.shards.Load(), cmd)
}

// nodeIn returns the node that serves cmd according to the slot map s, or an error if no single
// node can serve it.
func (r *router) nodeIn(s *shards, cmd fdengine.Command) (*node, error) {
	if r.closing.Load() {
		return nil, failure.NotSent(fdengine.ErrClosed, nil)
	}
	if err := r.check(cmd, false); err != nil {
		return nil, err
	}
	return r.route(s, cmd), nil
}

// route returns the node that serves cmd according to s. cmd must already have passed router.check.
func (r *router) route(s *shards, cmd fdengine.Command) *node {
	if k, ok := cmd.(keyed); ok {
		if key, ok := k.Key(); ok {
			return s.at(key)
		}
	}
	if c, ok := cmd.(*Cmd); ok && !c.entry.Known && c.args.Count() > 1 {
		return s.at(c.args.At(1)) // route by the first argument: it may name a module's index or cursor that exists on one node only
	}
	return r.any()
}

// check returns an error if a single master cannot serve cmd. pinned means that a dedicated
// connection or Stream has already selected the master.
func (r *router) check(cmd fdengine.Command, pinned bool) error {
	switch v := cmd.(type) {
	case *Cmd:
		return r.checkScope(v.tableEntry(), pinned)
	case *Tx:
		if !pinned && !v.oneSlot() {
			return failure.NotSent(nil, errManySlots)
		}
		_, keyed := v.Key()
		for _, c := range v.cmds {
			// A script ties the transaction to one master as a key does, even if the script has no
			// keys.
			keyed = keyed || c.tableEntry().Script
		}
		for _, c := range v.cmds {
			if err := r.checkScope(c.tableEntry(), pinned || keyed); err != nil {
				return err
			}
		}
	}
	return nil
}

// at returns the node that owns a key.
func (r *router) at(key []byte) *node { return r.shards.Load().at(key) }

func (s *shards) at(key []byte) *node { return s.nodes[max(s.Shard(cluster.Slot(key)), 0)] }

// any returns a node that is not known to be stalled, preferably a connected one.
func (r *router) any() *node {
	s := r.shards.Load()
	for _, c := range s.nodes {
		if conn := c.pool.latest.Load(); conn != nil && conn.Session != nil && !c.pool.stalled.Load() {
			return c
		}
	}
	return s.dialable()
}

// dialable returns a node that is not known to be stalled, preferably one whose last dial did not fail.
func (s *shards) dialable() *node {
	var failed *node
	for i := range s.nodes {
		switch c := s.nodes[(s.fallback+i)%len(s.nodes)]; {
		case c.pool.stalled.Load():
		case !c.pool.dialFailed.Load():
			return c
		case failed == nil:
			failed = c
		}
	}
	return cmp.Or(failed, s.nodes[s.fallback])
}

// oneSlot reports whether the first keys of the commands share a slot. The server checks their
// remaining keys.
func (t *Tx) oneSlot() bool {
	first := -1
	for _, c := range t.cmds {
		if key, ok := c.Key(); ok && !c.entry.Guessed() {
			slot := int(cluster.Slot(key))
			if first >= 0 && slot != first {
				return false
			}
			first = slot
		}
	}
	return true
}

var errStreamSlots = errors.New("redis: the keys of one Stream are in different slots of the cluster; give them the same {hash tag}")

// awaitTopology waits for the first slot map. Commands that cannot follow a redirect need it.
func (r *router) awaitTopology(ctx context.Context, call *retry.Record) error {
	if r.hasTopology() {
		return nil
	}
	// The PING makes the client connect and load the slot map. Its error is ignored if the map
	// arrived, because an ACL may deny PING.
	if err := call.DoAuxiliary(ctx, r.any().engine, Ping()); err != nil && !r.hasTopology() {
		return failure.WithFate(ctx, carry.NotSent, err)
	}
	return nil
}

func (r *router) hasTopology() bool { return r.shards.Load().Covered() > 0 }

// checkScope returns an error if sending the command to a single master would give a partial
// result. pinned means that a key or a dedicated connection has selected that master.
func (r *router) checkScope(e *command.Entry, pinned bool) error {
	if e.Scope == command.OneMaster {
		return nil
	}
	if pinned && (e.Word == "SCRIPT|LOAD" || e.Word == "SCRIPT|EXISTS" || strings.HasPrefix(e.Word, "CLIENT|")) {
		return nil // these commands only prepare for later ones to the same master, so one master suffices
	}
	all := r.shards.Load().Shards()
	single := len(all) == 1 && (e.Scope != command.AllNodes || len(all[0].Nodes) == 1)
	// With a single shard, its master gives the whole result, unless the command must also reach
	// replicas. A SCAN through Client.Do must still use a cluster-wide cursor.
	if single && (pinned || e.Scope != command.InTurn) {
		return nil
	}
	switch e.Scope {
	case command.EachMaster:
		return failure.NotSent(nil, errPerMaster)
	case command.InTurn:
		return failure.NotSent(nil, errIteratesMasters)
	}
	return failure.NotSent(nil, errForAll)
}

func (r *router) stream() *fdengine.Stream {
	var slot atomic.Int32
	return fdengine.NewStream(func(ctx context.Context, cmd fdengine.Command) (*fdengine.Engine, error) {
		return r.streamEngine(ctx, cmd, &slot)
	})
}

// streamEngine returns the engine for a command of a Stream, and checks that all its commands use
// one slot. slot holds that slot's number plus one, or 0 before the first key.
func (r *router) streamEngine(ctx context.Context, cmd fdengine.Command, slot *atomic.Int32) (*fdengine.Engine, error) {
	call := r.begin(cmd)
	if err := r.awaitTopology(ctx, &call); err != nil {
		return nil, err
	}
	if err := r.resolve(ctx, &call, cmd, true); err != nil {
		return nil, err
	}
	c, err := r.nodeFor(cmd)
	if err != nil {
		return nil, err
	}
	if k, ok := cmd.(keyed); ok {
		if key, ok := k.Key(); ok {
			now := int32(cluster.Slot(key)) + 1
			if before := slot.Swap(now); before != 0 && before != now {
				slot.Store(before)
				return nil, errStreamSlots
			}
		}
	}
	if err := r.checkPinned(ctx, &call, c, cmd); err != nil {
		return nil, err
	}
	return c.engine, nil
}

// do routes cmd to the node or nodes that must run it, and waits for the reply.
func (r *router) do(ctx context.Context, call *retry.Record, cmd fdengine.Command) error {
	if c, ok := cmd.(*Cmd); ok {
		if c.tableEntry().Scope >= command.AllShards {
			return r.fanOut(ctx, call, c)
		}
		replicas := r.options.ReplicaReads && r.forReplicas(ctx, c)
		// Wait for the slot map: without it, the replicas of a dead master are unknown.
		if replicas && r.options.ReplicaMaxStale > 0 {
			if err := r.awaitTopology(ctx, call); err != nil {
				return err
			}
		}
		switch {
		case c.split && c.needsSplit():
			errs := make([]error, 1)
			r.splitPipeline(ctx, call, []*Cmd{c}, errs, replicas)
			return errs[0]
		case replicas:
			return r.on(ctx, call, c, func(master *node) error { return master.replicas.read(ctx, call, c) })
		}
	}
	sent := wrapForCluster(cmd)
	if m, ok := sent.(*wrappedScript); ok && !m.fast { // wait for the slot map: if the ACL denies MULTI, a misrouted script cannot follow a redirect
		if err := r.awaitTopology(ctx, call); errors.Is(err, fdengine.ErrUnavailable) {
			return err
		}
	}
	send := func(master *node) error {
		k, hasKey := cmd.(keyed)
		if observe := vconnhook.ObserverOf(ctx); observe != nil && hasKey {
			key, _ := k.Key()
			master.reportWrite(observe, key)
		}
		if scans := r.newScanCall(cmd, sent, master); scans != nil {
			return scans.do(ctx, call, master.engine)
		}
		return call.Do(ctx, master.engine, markOwn(sent))
	}
	err := r.on(ctx, call, cmd, send)
	if err != nil && (errors.Is(err, errForAll) || errors.Is(err, errPerMaster)) && r.awaitTopology(ctx, call) == nil {
		// Try again now that the slot map is loaded: if it has a single shard, one master can serve
		// the command.
		return r.on(ctx, call, cmd, send)
	}
	return err
}

// doBatch is Client.DoBatch in a cluster. A command for all shards runs after the commands before
// it have finished, and before the later ones start.
func (r *router) doBatch(ctx context.Context, call *retry.Record, cmds []*Cmd, errs []error) error {
	if errs == nil {
		errs = make([]error, len(cmds))
	}
	if !r.hasTopology() {
		wait := call.For(loosestSpec(cmds))
		if err := r.awaitTopology(ctx, &wait); err != nil {
			return failAll(errs, err)
		}
	}
	from := 0
	replicas := r.forReplicas(ctx, cmds...)
	accepted := call.TakeAccepted()
	for i, cmd := range cmds {
		if cmd.tableEntry().Scope >= command.AllShards {
			r.splitPipeline(ctx, call, cmds[from:i], errs[from:i], replicas)
			one := call.For(cmd.Spec())
			errs[i], from = r.fanOut(ctx, &one, cmd), i+1
			call.GaveUp = one.GaveUp
		}
	}
	call.Accepted = accepted
	r.splitPipeline(ctx, call, cmds[from:], errs[from:], replicas)
	return fdengine.BatchError(errs[:len(cmds)]...)
}

// pipeline groups cmds by shard, sends each group in order, and waits for all replies. If replicas
// is set, the groups go to the shards' replicas instead of their masters.
func (r *router) pipeline(ctx context.Context, call *retry.Record, cmds []*Cmd, errs []error, replicas bool) {
	type part struct {
		master  *node
		cmds    []*Cmd
		indexes []int // position of each command in errs
	}
	call.Start()
	if len(cmds) == 1 && !replicas { // there is nothing to group
		master, err := r.nodeFor(cmds[0])
		errs[0] = err
		if err == nil {
			_ = master.sendBatch(ctx, call, r, cmds, nil, errs[:1])
		}
		return
	}
	shards := r.shards.Load() // one slot map for the whole batch, so that a key's commands stay together
	parts := make([]part, 0, min(len(cmds), len(shards.nodes)))
	for i, cmd := range cmds {
		master, err := r.nodeIn(shards, cmd)
		errs[i] = err
		if err != nil {
			continue
		}
		at := slices.IndexFunc(parts, func(p part) bool { return p.master == master })
		if at < 0 {
			share := min(len(cmds)/len(shards.nodes)+4, len(cmds)-i)
			at, parts = len(parts), append(parts, part{master, make([]*Cmd, 0, share), make([]int, 0, share)})
		}
		p := &parts[at]
		p.cmds, p.indexes = append(p.cmds, cmd), append(p.indexes, i)
	}
	inParallel(call, len(parts), func(at int, call *retry.Record) {
		p := &parts[at]
		outcomes := make([]error, len(p.cmds))
		if replicas {
			p.master.replicas.readBatch(ctx, call, p.cmds, outcomes)
		} else {
			_ = p.master.sendBatch(ctx, call, r, p.cmds, nil, outcomes)
		}
		for i, err := range outcomes {
			errs[p.indexes[i]] = err
		}
	})
}

// inParallel calls send concurrently for each of the n shares of a pipeline, one for each shard,
// and waits for all. Each gets its own copy of call. call.Accepted runs once all are accepted.
func inParallel(call *retry.Record, n int, send func(share int, call *retry.Record)) {
	calls := make([]retry.Record, n)
	for i := range calls {
		calls[i] = *call
	}
	if accepted := call.Accepted; accepted != nil {
		var left atomic.Int32
		left.Store(int32(n))
		for i := range calls {
			calls[i].Accepted = sync.OnceFunc(func() {
				if left.Add(-1) == 0 {
					accepted()
				}
			})
		}
	}
	run := func(i int) {
		if accepted := calls[i].Accepted; accepted != nil {
			defer accepted() // a share that has finished holds up nothing, even if it was rejected
		}
		send(i, &calls[i])
	}
	if n == 1 {
		run(0)
	} else {
		var all sync.WaitGroup
		for i := range n {
			all.Go(func() { run(i) })
		}
		all.Wait()
	}
	for i := range calls {
		call.GaveUp = call.GaveUp || calls[i].GaveUp
	}
}
