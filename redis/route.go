package redis

import (
	"context"
	"errors"
	"slices"
	"strings"
	"sync/atomic"

	"github.com/fdengine/fullduplex/cluster"
	"github.com/fdengine/fullduplex/fdengine"
	"github.com/fdengine/fullduplex/redis/internal/command"
	"github.com/fdengine/fullduplex/redis/internal/failure"
)

// on calls f with the node that serves cmd. It tries again if that shard left the cluster before it
// accepted the command.
func (r *router) on(cmd fdengine.Command, f func(c *node) error) error {
	for {
		c, err := r.nodeFor(cmd)
		if err != nil {
			return err
		}
		err = f(c)
		gone := err != nil && errors.Is(err, fdengine.ErrClosed) && fdengine.FateOf(err) == fdengine.NotSent &&
			!r.closing.Load() && !slices.Contains(r.shards.Load().nodes, c)
		if !gone {
			return err
		}
	}
}

var (
	errManySlots = errors.New("redis: the keys of a transaction are in different slots of the cluster; give them the same {hash tag}")
	errEachHasIt = errors.New("redis: in a cluster this command applies to one master at a time; send it to each of Client.Masters")
	errInTurn    = errors.New("redis: in a cluster this command iterates over the masters; use Client.Do, or ScanIter")
	errForAll    = errors.New("redis: in a cluster this command runs on all masters; use Client.Do or DoBatch outside a transaction, or each of Client.Masters")
)

// keyed is a command that may have a key.
type keyed interface{ Key() (key []byte, ok bool) }

// nodeFor returns the node that serves cmd. Any node serves a command without a key.
func (r *router) nodeFor(cmd fdengine.Command) (*node, error) {
	return r.nodeIn(r.shards.Load(), cmd)
}

// nodeIn is nodeFor with a given slot map.
func (r *router) nodeIn(s *shards, cmd fdengine.Command) (*node, error) {
	if r.closing.Load() {
		return nil, failure.NotSent(fdengine.ErrClosed, nil)
	}
	if err := r.check(cmd, false); err != nil {
		return nil, err
	}
	if k, ok := cmd.(keyed); ok {
		if key, ok := k.Key(); ok {
			return s.at(key), nil
		}
	}
	if c, ok := cmd.(*Cmd); ok && !c.entry.Known && c.args.Count() > 1 {
		return s.at(c.args.At(1)), nil // a module may keep an index or cursor of that name on one node
	}
	return r.any(), nil
}

// check returns why a single master cannot serve cmd, or nil. See checkScope for pinned.
func (r *router) check(cmd fdengine.Command, pinned bool) error {
	switch v := cmd.(type) {
	case *Cmd:
		return r.checkScope(v.described(), pinned)
	case *Tx:
		if !pinned && !v.oneSlot() {
			return failure.NotSent(nil, errManySlots)
		}
		_, keyed := v.Key()
		for _, c := range v.cmds {
			keyed = keyed || c.described().Script // a script without keys
		}
		for _, c := range v.cmds {
			if err := r.checkScope(c.described(), pinned || keyed); err != nil {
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
		if c.pool.session.Load() != nil && !c.pool.stalled.Load() {
			return c
		}
	}
	for i := range s.nodes {
		if c := s.nodes[(s.fallback+i)%len(s.nodes)]; !c.pool.stalled.Load() {
			return c
		}
	}
	return s.nodes[s.fallback]
}

// oneSlot reports whether the first keys of the commands share a slot. The server checks the others.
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

// awaitTopology waits for the first slot map, for commands that cannot follow a redirect.
func (r *router) awaitTopology(ctx context.Context) error {
	if r.shards.Load().Covered() > 0 {
		return nil
	}
	if err := r.any().engine.Ping(ctx); err != nil && r.shards.Load().Covered() == 0 { // an ACL may deny PING
		return err
	}
	return nil
}

// checkScope returns why sending the command to a single master would give a partial result, or
// nil. pinned means that a key or a dedicated connection has selected that master.
func (r *router) checkScope(e *command.Entry, pinned bool) error {
	if e.Scope == command.OneMaster {
		return nil
	}
	if pinned && (e.Word == "SCRIPT|LOAD" || e.Word == "SCRIPT|EXISTS" || strings.HasPrefix(e.Word, "CLIENT|")) {
		return nil // it serves the commands around it
	}
	all := r.shards.Load().Shards()
	single := len(all) == 1 && (e.Scope != command.AllNodes || len(all[0].Nodes) == 1)
	if single && (pinned || e.Scope != command.InTurn) { // the cursors of Client.Do are not the server's
		return nil
	}
	switch e.Scope {
	case command.EachMaster:
		return failure.NotSent(nil, errEachHasIt)
	case command.InTurn:
		return failure.NotSent(nil, errInTurn)
	}
	return failure.NotSent(nil, errForAll)
}

func (r *router) stream() *fdengine.Stream {
	var slot atomic.Int32
	return fdengine.NewStream(func(ctx context.Context, cmd fdengine.Command) (*fdengine.Engine, error) {
		return r.streamEngine(ctx, cmd, &slot)
	})
}

// streamEngine keeps all commands of a Stream in one slot. slot holds its number plus one, or 0.
func (r *router) streamEngine(ctx context.Context, cmd fdengine.Command, slot *atomic.Int32) (*fdengine.Engine, error) {
	if err := r.awaitTopology(ctx); err != nil {
		return nil, err
	}
	if err := r.any().resolve(ctx, cmd, true); err != nil {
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
	if err := r.checkPinned(ctx, c, cmd); err != nil {
		return nil, err
	}
	return c.engine, nil
}
