package redis

import (
	"context"

	"github.com/fdengine/fullduplex/fdengine"
	"github.com/fdengine/fullduplex/redis/internal/failure"
)

// wrapForCluster returns the command that the router submits in place of cmd.
func wrapForCluster(cmd fdengine.Command) fdengine.Command {
	if guard := slotGuard(cmd); guard != nil {
		return newGuardedCmd(cmd, guard)
	}
	switch c, ok := cmd.(*Cmd); {
	case !ok:
	case c.part:
		return divisiblePart{c}
	case c.entry.Script:
		if _, keyed := c.Key(); keyed {
			m := &wrappedScript{Cmd: c, wrapper: wrapper{inner: c}, one: [1]*Cmd{c}}
			m.tx.cmds = m.one[:]
			return m
		}
	// An unknown command may belong to a module. Unlike a script, it is not wrapped in MULTI and
	// EXEC, because inside a transaction a module cannot query other masters.
	case !c.entry.Known:
		return &unknownCmd{c, wrapper{inner: c}}
	}
	return cmd
}

// wrapper is embedded in the types that wrap a caller's command. It holds the original command, so
// that the caller's Gate and completion callbacks receive that instead of the wrapped one.
type wrapper struct {
	inner fdengine.Command
	done  fdengine.Completion // the caller's completion for inner
}

type wrapped interface{ unwrap() *wrapper }

func (w *wrapper) unwrap() *wrapper { return w }

// Complete implements fdengine.Completion.
func (w *wrapper) Complete(_ fdengine.Command, err error) { w.done.Complete(w.inner, err) }

// wrapAsync is like wrapForCluster, for Submit. It also returns the completion to submit with the
// wrapped command.
func wrapAsync(cmd fdengine.Command, done fdengine.Completion) (fdengine.Command, fdengine.Completion) {
	sent := wrapForCluster(cmd)
	if w, ok := sent.(wrapped); ok && done != nil {
		w.unwrap().done, done = done, w.unwrap()
	}
	return sent, done
}

// unwrapping returns a Gate that removes the client's internal wrappers and calls gate with the
// caller's original command.
func unwrapping(gate func(context.Context, fdengine.Command) error) func(context.Context, fdengine.Command) error {
	if gate == nil {
		return nil
	}
	return func(ctx context.Context, cmd fdengine.Command) error {
		switch v := cmd.(type) {
		case wrapped:
			cmd = v.unwrap().inner
		case *replicaRead, divisiblePart, *trackedRead, *locatedCmd, *identityQuery:
			cmd = v.(interface{ members() []*Cmd }).members()[0]
		}
		return gate(ctx, cmd)
	}
}

// wrappedScript is a script that is sent to a cluster between MULTI and EXEC. A redirect then
// arrives before the script runs. It can thus be distinguished from an error that the script
// returns, after which the script must not run again.
//
// If the ACL denies MULTI, the script runs by itself. A redirect is then its final reply, unless
// the script is safe to run twice. The same holds when the script is resent without the transaction
// after OOM. That is needed because at maxmemory, Redis up to 7.0 refuses every command after
// MULTI, even one that frees memory.
type wrappedScript struct {
	*Cmd
	wrapper
	tx  Tx
	one [1]*Cmd // backing array of tx.cmds

	oomAborted bool // OOM aborted the transaction
	bare       bool // the script is sent without the transaction
}

// Spec implements fdengine.Speccer.
func (m *wrappedScript) Spec() fdengine.Spec {
	s := m.Cmd.Spec()
	if !m.bare {
		s.Frames, s.Opaque = len(m.one)+2, false
	}
	return s
}

// AppendRequest implements fdengine.Command.
func (m *wrappedScript) AppendRequest(dst []byte) ([]byte, error) {
	if m.bare {
		return m.Cmd.AppendRequest(dst)
	}
	out, err := m.Cmd.AppendRequest(append(dst, multiRequest...))
	if err != nil {
		return dst, err
	}
	return append(out, execRequest...), nil
}

// Preamble implements fdengine.Preambler: it returns how many bytes of request can be sent without
// any effect. These end before the script's last byte rather than EXEC's, because the script runs
// without EXEC if the ACL denies MULTI.
func (m *wrappedScript) Preamble(request []byte) int {
	if m.bare {
		return len(request) - 1
	}
	return len(request) - len(execRequest) - 1
}

// Fallback implements attempt.Fallback.
func (m *wrappedScript) Fallback(request []byte) []byte {
	if m.bare || !m.oomAborted {
		return nil
	}
	m.bare = true
	return request[len(multiRequest) : len(request)-len(execRequest)]
}

// Verdict implements fdengine.Verdicter.
func (m *wrappedScript) Verdict(frames []byte, maybe bool) fdengine.Verdict {
	if m.bare {
		return verdictOf(errorOf(frames), "")
	}
	if m.tx.executedReply(frames) != nil {
		m.oomAborted = false
		return fdengine.Verdict{}
	}

	x, err := m.tx.split(frames)
	if err == nil && x.multiDenied {
		v := verdictOf(errorOf(x.queued[0]), "")
		return fdengine.Verdict{Then: v.Then, Hint: v.Hint}
	}
	m.oomAborted = x.cause != nil && x.cause.Code == "OOM" && !x.ran && !x.open
	if m.oomAborted {
		return failure.Later
	}
	return m.tx.Verdict(frames, maybe)
}

// DecodeReply implements fdengine.Command: the Cmd gets its reply as if it had been sent alone.
func (m *wrappedScript) DecodeReply(r fdengine.Reply) error {
	if m.bare {
		return m.Cmd.DecodeReply(r)
	}
	var room [len(m.one)][]byte
	if results := m.tx.executedResults(room[:0], r.Frame); results != nil {
		return m.deliver(r, results[0])
	}

	x, err := m.tx.split(r.Frame)
	results := x.queued
	switch {
	case err != nil:
	case x.cause == nil:
		results, err = x.results()
	case x.index < 0 && !x.multiDenied: // EXEC was refused
		err = x.cause
	}
	if err != nil {
		m.fail(err)
		return err
	}
	return m.deliver(r, results[0])
}

// deliver passes the script its result, which is a part of r.
func (m *wrappedScript) deliver(r fdengine.Reply, result []byte) error {
	return errorInside(r, m.Cmd.DecodeReply(fdengine.Reply{Frame: result, Sends: r.Sends, Maybe: r.Maybe}))
}

// errorInside sets the fate of an error reply from inside a transaction that the client added. As
// the engine does for a plain error reply, it reports MaybeExecuted if an earlier send may have
// run.
func errorInside(r fdengine.Reply, err error) error {
	if _, refused := err.(*ServerError); refused && r.Maybe {
		return &fdengine.CallError{Fate: fdengine.MaybeExecuted, Sends: r.Sends, Cause: err}
	}
	return err
}

// unknownCmd wraps a command that is not in the built-in table, such as one of a module or a newer
// server. A redirect is trusted to mean that the command did not run. Any other refusal may come
// from a module that has already written.
type unknownCmd struct {
	*Cmd
	wrapper
}

// Spec implements fdengine.Speccer.
func (f *unknownCmd) Spec() fdengine.Spec {
	s := f.Cmd.Spec()
	s.Opaque = false
	return s
}

// Verdict implements fdengine.Verdicter.
func (f *unknownCmd) Verdict(frames []byte, _ bool) fdengine.Verdict {
	v := verdictOf(errorOf(frames), "")
	if v.Then != fdengine.Reroute { // a module may have returned this error after writing
		v.Ran, v.Conn = fdengine.RanMaybe, fdengine.Keep
	}
	return v
}
