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

// on calls f with the client of the master that serves cmd: once more if that shard has gone meanwhile,
// and its client has not taken the command.
func (r *router) on(cmd fdengine.Command, f func(c *Client) error) error {
	for {
		c, err := r.client(cmd)
		if err != nil {
			return err
		}
		err = f(c)
		gone := err != nil && errors.Is(err, fdengine.ErrClosed) && fdengine.FateOf(err) == fdengine.NotSent &&
			!r.closing.Load() && !slices.Contains(r.shards.Load().clients, c)
		if !gone {
			return err
		}
	}
}

var (
	errManySlots = errors.New("redis: the keys of a transaction are in different slots of the cluster; give them the same {hash tag}")
	errEachHasIt = errors.New("redis: in a cluster this command applies to one master at a time; send it to each of Client.Masters")
	errInTurn    = errors.New("redis: in a cluster this command iterates over the masters; use Client.Do, or Keys")
	errForAll    = errors.New("redis: in a cluster this command runs on all masters; use Client.Do or DoBatch outside a transaction, or each of Client.Masters")
)

// keyed is a command that has a key, perhaps.
type keyed interface{ Key() (key []byte, ok bool) }

// client is that of the master which serves cmd. One without a key is served by any that is there.
func (r *router) client(cmd fdengine.Command) (*Client, error) {
	return r.clientIn(r.shards.Load(), cmd)
}

// clientIn is client for a given slot map.
func (r *router) clientIn(s *shards, cmd fdengine.Command) (*Client, error) {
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
			keyed = keyed || c.described().Script // EvalScript without keys
		}
		for _, c := range v.cmds {
			if err := r.checkScope(c.described(), pinned || keyed); err != nil {
				return err
			}
		}
	}
	return nil
}

// at is the client of the master that has a key.
func (r *router) at(key []byte) *Client { return r.shards.Load().at(key) }

func (s *shards) at(key []byte) *Client { return s.clients[max(s.Shard(cluster.Slot(key)), 0)] }

// any is a client whose master answers, as far as is known. It prefers one that has connected.
func (r *router) any() *Client {
	s := r.shards.Load()
	for _, c := range s.clients {
		if c.pool.session.Load() != nil && !c.pool.stalled.Load() {
			return c
		}
	}
	for i := range s.clients {
		if c := s.clients[(s.fallback+i)%len(s.clients)]; !c.pool.stalled.Load() {
			return c
		}
	}
	return s.clients[s.fallback]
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

// stream makes a Stream whose commands are all in one slot.
func (r *router) stream() *fdengine.Stream {
	var slot atomic.Int32
	return fdengine.NewStream(func(ctx context.Context, cmd fdengine.Command) (*fdengine.Engine, error) {
		if err := r.learned(ctx); err != nil {
			return nil, err
		}
		if err := r.any().resolve(ctx, cmd, true); err != nil {
			return nil, err
		}
		c, err := r.client(cmd)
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
	})
}

var errStreamSlots = errors.New("redis: the keys of one Stream are in different slots of the cluster; give them the same {hash tag}")

// learned waits until there is a topology: for what a redirect would spoil.
func (r *router) learned(ctx context.Context) error {
	if r.shards.Load().Covered() > 0 {
		return nil
	}
	if err := r.any().Ping(ctx); err != nil && r.shards.Load().Covered() == 0 { // an ACL may deny PING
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
