package redis

import (
	"context"
	"errors"
	"strings"

	"github.com/fdengine/fullduplex/fdengine"
	"github.com/fdengine/fullduplex/redis/internal/command"
	"github.com/fdengine/fullduplex/redis/internal/failure"
	"github.com/fdengine/fullduplex/redis/internal/retry"
)

// Test servers such as miniredis lack some commands and options that typed methods choose on their
// own, such as PEXPIRETIME. This file falls back to older equivalents on such servers.

// hasOlder reports whether c was built by a typed method and has an equivalent command for older
// servers.
func (c *Cmd) hasOlder() bool {
	if c == nil || !c.typed() || !c.entry.HasOlder {
		return false
	}
	_, raw := c.call.result.(*Result[Reply]) // a raw command from Pipeline.Do is never replaced
	return !raw
}

func (c *typedCall) useOlder() {
	c.cmd.args, c.cmd.entry = c.cmd.entry.Older(&c.cmd.args)
	c.decoder.inSeconds, c.decoded = true, true
}

// sendOrOlder calls send. If the server lacks the typed command or one of its options, it changes
// cmd to an older equivalent and calls send again. It returns the first error if the server lacks
// both commands.
func sendOrOlder(ctx context.Context, call *retry.Record, cmd fdengine.Command, send func() error) error {
	c, _ := cmd.(*Cmd)
	if !c.hasOlder() {
		return send()
	}
	replace := func(refusal error) error {
		if again, err := call.Next(ctx, retry.NotRun(refusal, retry.Replace)); !again {
			return err
		}
		return send()
	}
	err := send()
	if lacksCommand(err) && c.hasOlder() { // check again: a Client behind a custom Doer may already have switched to the older command
		c.call.useOlder()
		if next := replace(err); !lacksCommand(next) {
			err = next
		}
	}
	if e, ok := errors.AsType[*ServerError](err); ok && e.Message == "syntax error" && c.call.dropGeoHash() {
		return replace(err)
	}
	return err
}

func lacksCommand(err error) bool {
	e, ok := errors.AsType[*ServerError](err)
	return ok && e.unknownCommand() && fdengine.FateOf(err) == fdengine.Answered
}

// doerPolicy is the retry policy for calls through a Doer that is neither a Client nor a Conn. A
// deadline can be passed to such a Doer only in the context.
var doerPolicy = retry.NewPolicy(fdengine.Options{})

// viaDoer sends a typed command through a Doer that is neither a Client nor a Conn.
func (c *commands) viaDoer(ctx context.Context, cmd *Cmd) error {
	if !cmd.hasOlder() {
		return c.doer.Do(ctx, cmd)
	}
	call, first := doerPolicy.Begin(limitsOf(cmd)), true
	call.Start()
	return sendOrOlder(ctx, &call, cmd, func() error {
		if first { // the first send uses the command's own timeout, which is cheaper than a context deadline
			first = false
			return c.doer.Do(ctx, cmd)
		}
		ctx, cancel := call.Bound(ctx)
		defer cancel()
		return failure.Timed(ctx, c.doer.Do(ctx, cmd))
	})
}

// expiresFields reports whether e is a hash field expiry command that has an equivalent for older
// servers.
func expiresFields(e *command.Entry) bool { return e.HasOlder && strings.HasPrefix(e.Word, "HP") }

// adapt replaces the hash field expiry commands of a pipeline with older equivalents if the server
// lacks them. It must do so before sending, because a resend would reorder the pipeline or split
// its transaction. Only a handshake shows what the server lacks, so it waits for the client's first
// handshake unless the connected argument is true.
func (c *core) adapt(ctx context.Context, call *retry.Record, cmds []*Cmd, connected bool) error {
	var asked *command.Entry
	var lacks bool
	for _, cmd := range cmds {
		if !cmd.hasOlder() || !expiresFields(cmd.entry) {
			continue
		}
		if cmd.entry != asked {
			step := call.For(cmd.Spec())
			if !connected {
				if err := c.likelyNode(cmd).awaitHandshake(ctx, &step); err != nil {
					return err
				}
			}
			asked, lacks = cmd.entry, c.likelyNode(cmd).lacks(ctx, &step, cmd.entry.Word)
		}
		if lacks {
			cmd.call.useOlder()
		}
	}
	return nil
}

// awaitHandshake waits until the client has reached one of its servers.
func (n *node) awaitHandshake(ctx context.Context, call *retry.Record) error {
	if n.owner != nil {
		return n.owner.awaitTopology(ctx, call)
	}
	if n.hasConnected() {
		return nil
	}
	err := call.DoAuxiliary(ctx, n.engine, Ping())
	if errors.Is(err, fdengine.ErrUnavailable) || errors.Is(err, fdengine.ErrTimeout) || err != nil && ctx.Err() != nil {
		return failure.WithFate(ctx, fdengine.NotSent, err)
	}
	return nil
}

// lacks reports whether the server is known not to have the named command. It probes only a server
// whose handshake was downgraded (see HandshakeStats). The probe is the name without arguments, so
// the command cannot run.
func (n *node) lacks(ctx context.Context, call *retry.Record, name string) bool {
	peer := n.dial.Handshake.Peer
	if peer.Stats().Downgraded == 0 || peer.Bare() || n.catalog.Get([]byte(name)) != nil {
		return false
	}
	probe := Build(name).FailFast()
	err := call.DoAuxiliary(ctx, n.engine, probe)
	if probe.replied() && !lacksCommand(err) {
		// Record that the command exists, so that it is not probed again. An empty description is
		// enough, because the catalog is not otherwise used for built-in commands.
		n.catalog.Put(name, nil, new(command.Description))
	}
	return lacksCommand(err)
}
