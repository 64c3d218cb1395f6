package redis

import (
	"context"
	"errors"
	"slices"

	"github.com/fdengine/fullduplex/carry"
	"github.com/fdengine/fullduplex/fdengine"
	"github.com/fdengine/fullduplex/redis/internal/failure"
	"github.com/fdengine/fullduplex/redis/internal/retry"
)

// Valkey 9.1 runs MSETEX on any node without checking the slots of its keys, so a misrouted write
// is acknowledged and lost. The client therefore adds a guard: an EXISTS of the same keys, which
// triggers the MOVED, ASK or CROSSSLOT reply that the server omits.

// slotGuard returns an EXISTS of those keys in a Cmd or Tx whose slots the server does not check,
// or nil if there are none.
func slotGuard(cmd fdengine.Command) (guard *Cmd) {
	var cmds []*Cmd
	switch v := cmd.(type) {
	case *Cmd:
		cmds = []*Cmd{v}
	case *Tx:
		cmds = v.cmds
	}
	for _, c := range cmds {
		if !c.tableEntry().Unchecked {
			continue
		}
		for key := range c.Keys() {
			if guard == nil {
				guard = Build("EXISTS")
			}
			guard.ArgBytes(key)
		}
	}
	return guard
}

// guardedCmd runs a Cmd or Tx in one transaction with a final EXISTS of its keys. The EXISTS makes
// the server check the slots of keys that it would otherwise accept unchecked.
type guardedCmd struct {
	Tx
	wrapper
	spec fdengine.Spec
}

func newGuardedCmd(cmd fdengine.Command, guard *Cmd) *guardedCmd {
	g := &guardedCmd{wrapper: wrapper{inner: cmd}}
	switch v := cmd.(type) {
	case *Cmd:
		g.cmds, g.spec = []*Cmd{v, guard}, v.Spec()
	case *Tx:
		g.cmds, g.spec = append(slices.Clip(v.cmds), guard), v.Spec()
	}
	g.spec.Frames = len(g.cmds) + 2
	g.spec.Atomic = true
	g.spec.Opaque = false
	return g
}

// Spec implements fdengine.Speccer.
func (g *guardedCmd) Spec() fdengine.Spec { return g.spec }

// DecodeReply implements fdengine.Command. It hides the added EXISTS from the caller: neither its
// reply nor its index in a TxError is exposed.
func (g *guardedCmd) DecodeReply(r fdengine.Reply) error {
	err := g.Tx.DecodeReply(r)
	if e, ok := errors.AsType[*TxError](err); ok {
		if c, alone := g.inner.(*Cmd); alone {
			c.fail(e.Err)
			return e.Err
		}
		if e.Index == len(g.cmds)-1 {
			e.Index = slices.IndexFunc(g.cmds, func(c *Cmd) bool { return c.entry.Unchecked })
		}
	}
	return err
}

// checkPinned checks that master can serve a command that is tied to it by a Stream or a dedicated
// connection. If the server would not check the slots of the command's keys, checkPinned first
// sends an EXISTS of those keys. A nil router accepts every command.
func (r *router) checkPinned(ctx context.Context, call *retry.Record, master *node, cmd fdengine.Command) error {
	if r == nil {
		return nil
	}
	if err := r.check(cmd, true); err != nil {
		return err
	}
	guard := slotGuard(cmd)
	if guard == nil {
		return nil
	}
	ctx, cancel := call.Bound(ctx)
	defer cancel()
	guard.fast = call.FailsFast()
	s := master.engine.Stream() // use a Stream, so that a redirect is returned instead of followed
	defer s.Close()
	if err := s.Do(ctx, guard); err != nil {
		r.Learn(err)
		return failure.WithFate(ctx, carry.NotSent, err)
	}
	return nil
}
