package redis

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/fdengine/fullduplex/carry"
	"github.com/fdengine/fullduplex/fdengine"
	"github.com/fdengine/fullduplex/redis/internal/failure"
	"github.com/fdengine/fullduplex/redis/internal/inorder"
)

// wrappedScript is a script that a cluster gets between MULTI and EXEC. A redirect then arrives
// before the script runs, so it cannot be confused with an error that the script returns, after
// which it must not run again.
//
// If the user lacks MULTI, the script runs by itself. A redirect is then its final reply, unless it
// may run twice. The same holds when it is resent as a bareScript.
type wrappedScript struct {
	*Cmd
	tx   Tx
	one  [1]*Cmd             // of tx
	done fdengine.Completion // of the Cmd

	router   *router       // set with done
	deadline time.Time     // of the whole call; zero: none
	redirect fdengine.Hint // the last one that it followed
	full     bool          // OOM aborted the transaction
}

// wrapForCluster returns the command and completion that the router submits in place of cmd and
// done.
func wrapForCluster(cmd fdengine.Command, done fdengine.Completion) (fdengine.Command, fdengine.Completion) {
	if guard := slotGuard(cmd); guard != nil {
		g := newGuardedCmd(cmd, guard, done)
		if done == nil {
			return g, nil
		}
		return g, g
	}
	c, ok := cmd.(*Cmd)
	if ok && c.part { // never submitted, so done is nil
		return divisiblePart{c}, nil
	}
	if !ok || !c.Spec().Opaque {
		return cmd, done
	}
	if _, keyed := c.Key(); !keyed && c.entry.Script {
		return cmd, done
	}
	if !c.entry.Script { // a module may have to ask other masters, which it cannot between MULTI and EXEC
		f := &unknownCmd{c, done}
		if done == nil {
			return f, nil
		}
		return f, f
	}
	m := &wrappedScript{Cmd: c, one: [1]*Cmd{c}, done: done}
	m.tx.cmds = m.one[:]
	if timeout := c.Spec().Timeout; timeout > 0 {
		m.deadline = time.Now().Add(timeout)
	}
	if done == nil {
		return m, nil
	}
	return m, m
}

// wrapAsync is wrapForCluster for a Submit with ctx.
func (r *router) wrapAsync(ctx context.Context, cmd fdengine.Command, done fdengine.Completion) (fdengine.Command, fdengine.Completion) {
	sent, completion := wrapForCluster(cmd, done)
	if m, ok := sent.(*wrappedScript); ok {
		m.router = r
		if d, ok := ctx.Deadline(); ok && (m.deadline.IsZero() || d.Before(m.deadline)) {
			m.deadline = d
		}
	}
	return sent, completion
}

// Complete implements fdengine.Completion. If the queue has no room for the bare script, the caller
// gets the OOM error: waiting here could deadlock with the completions of another shard.
func (m *wrappedScript) Complete(sent fdengine.Command, err error) {
	if sent == m && m.needsUnwrapping(err) {
		if bare, master := m.router.unwrap(m); master.engine.TrySubmit(bare, m) == nil {
			return
		}
	}
	m.done.Complete(m.Cmd, err)
}

// Spec implements fdengine.Speccer.
func (m *wrappedScript) Spec() fdengine.Spec {
	s := m.Cmd.Spec()
	s.Frames, s.Opaque = len(m.one)+2, false
	return s
}

// AppendRequest implements fdengine.Command.
func (m *wrappedScript) AppendRequest(dst []byte) ([]byte, error) {
	out, err := m.Cmd.AppendRequest(append(dst, multiRequest...))
	if err != nil {
		return dst, err
	}
	return append(out, execRequest...), nil
}

// Preamble implements fdengine.Preambler. It ends within the script, which runs without EXEC if the
// ACL denies MULTI.
func (m *wrappedScript) Preamble(request []byte) int { return len(request) - len(execRequest) - 1 }

// Verdict implements fdengine.Verdicter.
func (m *wrappedScript) Verdict(frames []byte, maybe bool) fdengine.Verdict {
	x, err := m.tx.split(frames)
	m.full = x.cause != nil && x.cause.Code == "OOM" && !x.apart && !x.ran
	if err == nil && x.apart {
		v := judge(errorOf(x.queued[0]), "")
		return fdengine.Verdict{Then: v.Then, Hint: v.Hint}
	}
	v := m.tx.Verdict(frames, maybe)
	if v.Then == fdengine.Reroute {
		m.redirect = v.Hint
	}
	return v
}

// DecodeReply implements fdengine.Command: the Cmd gets its reply as if it had been sent alone.
func (m *wrappedScript) DecodeReply(r fdengine.Reply) error {
	x, err := m.tx.split(r.Frame)
	results := x.queued
	switch {
	case err != nil:
	case x.cause == nil:
		results, err = x.results()
	case x.index < 0 && !x.apart: // EXEC was refused
		err = x.cause
	}
	if err != nil {
		m.fail(err)
		return err
	}
	return m.Cmd.DecodeReply(fdengine.Reply{Frame: results[0], Sends: r.Sends, Maybe: r.Maybe})
}

// At maxmemory, Redis up to 7.0 refuses every command after MULTI, including those that free memory.
// A transaction that the client added by itself is then repeated as bare commands.

// abortedByOOM reports whether err is that of a Tx that a full server discarded, and that never ran.
func abortedByOOM(err error) bool {
	t, ok := errors.AsType[*TxError](err)
	return ok && t.Aborted && codeOf(t.Err) == "OOM" && fdengine.FateOf(err) == carry.Answered
}

// Aborted implements inorder.Wrapper.
func (m *wrappedScript) Aborted() bool { return m.full }

// needsUnwrapping is abortedByOOM for the outcome of m.
func (m *wrappedScript) needsUnwrapping(err error) bool {
	return err != nil && fdengine.FateOf(err) == carry.Answered && m.full
}

// unwrap returns the script of m without MULTI, and the node that refused m. The script cannot
// follow a redirect in that form, and the slot map may lag behind the last one.
func (r *router) unwrap(m *wrappedScript) (*bareScript, *node) {
	bare := &bareScript{Cmd: m.Cmd, deadline: m.deadline}
	if addr := m.redirect.Addr; addr != "" {
		if master := r.nodeAt(addr); master != nil {
			bare.asking = len(m.redirect.Prefix) > 0
			return bare, master
		}
	}
	key, _ := m.Key()
	return bare, r.at(key)
}

// bareScript is the second attempt of a wrappedScript that OOM aborted.
type bareScript struct {
	*Cmd
	deadline time.Time
	asking   bool // the node is importing the slot
}

// Spec implements fdengine.Speccer.
func (b *bareScript) Spec() fdengine.Spec {
	s := b.Cmd.Spec()
	if !b.deadline.IsZero() {
		s.Timeout = max(time.Until(b.deadline), 1)
	}
	if b.asking {
		s.Frames, s.Skip = 2, 1
	}
	return s
}

// AppendRequest implements fdengine.Command.
func (b *bareScript) AppendRequest(dst []byte) ([]byte, error) {
	if b.asking {
		dst = append(dst, failure.AskingRequest...)
	}
	return b.Cmd.AppendRequest(dst)
}

// unknownCmd is a command of a module or a newer server. A redirect is trusted to come from the
// server; any other refusal may come from the module after it wrote.
type unknownCmd struct {
	*Cmd
	done fdengine.Completion // of the Cmd
}

// Complete implements fdengine.Completion.
func (f *unknownCmd) Complete(_ fdengine.Command, err error) { f.done.Complete(f.Cmd, err) }

// Spec implements fdengine.Speccer.
func (f *unknownCmd) Spec() fdengine.Spec {
	s := f.Cmd.Spec()
	s.Opaque = false
	return s
}

// Verdict implements fdengine.Verdicter.
func (f *unknownCmd) Verdict(frames []byte, _ bool) fdengine.Verdict {
	v := judge(errorOf(frames), "")
	if v.Then != fdengine.Reroute { // the module may have produced it
		v.Ran, v.Conn = fdengine.RanMaybe, fdengine.Keep
	}
	return v
}

// unwrapping shows a Gate the *Cmd inside the client's own wrappers.
func unwrapping(gate func(context.Context, fdengine.Command) error) func(context.Context, fdengine.Command) error {
	if gate == nil {
		return nil
	}
	return func(ctx context.Context, cmd fdengine.Command) error {
		cmd, again := inorder.Unwrap(cmd)
		if again { // as for the engine's own retries
			return nil
		}
		switch v := cmd.(type) {
		case *replicaRead:
			cmd = v.Cmd
		case divisiblePart:
			cmd = v.Cmd
		case failingFast:
			cmd = v.Cmd
		}
		return gate(ctx, cmd)
	}
}

// Valkey 9.1 runs MSETEX on any node without checking the slots of its keys, so a misrouted write
// is acknowledged and lost. An EXISTS of the same keys, the guard, draws the MOVED, ASK or CROSSSLOT
// that the server omits.

// slotGuard returns the guard for a Cmd or Tx, or nil if it needs none.
func slotGuard(cmd fdengine.Command) (guard *Cmd) {
	var cmds []*Cmd
	switch v := cmd.(type) {
	case *Cmd:
		cmds = []*Cmd{v}
	case *Tx:
		cmds = v.cmds
	}
	for _, c := range cmds {
		if !c.described().Unchecked {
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

// guardedCmd runs a Cmd or Tx in one transaction with its guard, which comes last.
type guardedCmd struct {
	Tx
	inner fdengine.Command
	spec  fdengine.Spec
	done  fdengine.Completion // of inner
}

func newGuardedCmd(cmd fdengine.Command, guard *Cmd, done fdengine.Completion) *guardedCmd {
	g := &guardedCmd{inner: cmd, done: done}
	switch v := cmd.(type) {
	case *Cmd:
		g.cmds, g.spec = []*Cmd{v, guard}, v.Spec()
	case *Tx:
		g.cmds, g.spec = append(slices.Clip(v.cmds), guard), v.Spec()
	}
	g.spec.Frames, g.spec.Atomic, g.spec.Opaque = len(g.cmds)+2, true, false
	return g
}

// Spec implements fdengine.Speccer.
func (g *guardedCmd) Spec() fdengine.Spec { return g.spec }

// Complete implements fdengine.Completion.
func (g *guardedCmd) Complete(_ fdengine.Command, err error) { g.done.Complete(g.inner, err) }

// DecodeReply implements fdengine.Command. The caller sees no trace of the guard.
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

// checkPinned checks a command that goes to master as it is, in a Stream or on a dedicated
// connection. Its guard has to be sent ahead of it. A nil router accepts everything.
func (r *router) checkPinned(ctx context.Context, master *node, cmd fdengine.Command) error {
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
	s := master.engine.Stream() // which follows no redirect
	defer s.Close()
	if err := s.Do(ctx, guard); err != nil {
		r.Learn(err)
		return failure.WithFate(ctx, carry.NotSent, err)
	}
	return nil
}
