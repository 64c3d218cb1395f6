package redis

import (
	"context"
	"errors"
	"time"

	"github.com/fdengine/fullduplex/carry"
	"github.com/fdengine/fullduplex/fdengine"
	"github.com/fdengine/fullduplex/panics"
	"github.com/fdengine/fullduplex/pool"
	"github.com/fdengine/fullduplex/redis/internal/command"
	"github.com/fdengine/fullduplex/redis/internal/failure"
	"github.com/fdengine/fullduplex/redis/internal/retry"
)

// rescue sends a command that must reach even a busy or loading server, such as SCRIPT KILL. It
// normally uses the shared connection. It uses a temporary one if the server refuses the shared
// connection's handshake, or if the command would queue behind the running script that it targets.
func (n *node) rescue(ctx context.Context, call *retry.Record, cmd *Cmd) error {
	var addrs []string
	var outage error
	interrupts := cmd.entry.Rescue == command.Interrupts
	conn, maxAge := n.pool.conn.Load(), n.options.maxAge()
	mustDial := conn == nil || maxAge > 0 && time.Since(conn.Created()) >= maxAge
	switch {
	case n.dial.Handshake.Peer.Bare():
	case conn != nil && interrupts && n.hasPending():
		if err := n.options.gate(ctx, cmd); err != nil {
			return err
		}
		addrs, call.Gated = []string{conn.Addr()}, true
	// Try the shared connection without waiting, to learn whether its handshake is refused. A
	// client with several servers does this only for a command that interrupts a script, because
	// the refusing server may no longer be the primary.
	case interrupts || mustDial && !n.discovers():
		fast := call.FailFast
		call.Start()
		call.FailFast = true
		outage = call.Do(ctx, n.engine, cmd)
		call.FailFast, call.Gated = fast, false // apply the Gate again: a circuit breaker may have caused the outage error
		if fdengine.FateOf(outage) != carry.NotSent || !errors.Is(outage, fdengine.ErrUnavailable) {
			return outage
		}
		if again, _ := call.Next(ctx, retry.NotRun(outage, retry.Again)); !again {
			return outage
		}
		addrs = n.refusingAddrs(outage, interrupts)
	}
	if len(addrs) > 0 {
		ctx, cancel := call.Bound(ctx)
		defer cancel()
		if answered, err := n.sendDirect(ctx, addrs, cmd); answered {
			return failure.Timed(ctx, err)
		}
		if outage != nil && ctx.Err() != nil {
			return failure.Interrupted(ctx, outage)
		}
	}
	return call.Do(ctx, n.engine, cmd)
}

func (n *node) hasPending() bool {
	s := n.engine.Stats()
	return s.QueueCommands+s.InFlightCommands > 0
}

// gate applies Engine.Gate to a command that bypasses the engine.
func (o *Options) gate(ctx context.Context, cmd *Cmd) error {
	if o.Engine.Gate != nil {
		if err := panics.Catch("Gate", func() error { return o.Engine.Gate(ctx, cmd) }); err != nil {
			return failure.NotSent(nil, err)
		}
	}
	return nil
}

// refusingAddrs returns the addresses of the servers that may have caused the outage error by
// refusing a handshake. If the dial found no primary and guess is set, it returns all of
// Options.Addrs, or for Sentinel and cluster clients the last known primary.
func (n *node) refusingAddrs(outage error, guess bool) []string {
	dial, ok := errors.AsType[*pool.DialError](outage)
	switch code := codeOf(outage); {
	case !ok:
	case dial.Addr != "" && (code == "BUSY" || code == "LOADING" || code == "MASTERDOWN"):
		return []string{dial.Addr}
	case dial.Addr != "" || !guess:
	case n.owner == nil && n.options.MasterName == "":
		return n.options.seeds()
	case n.primary.Load() != nil:
		return []string{*n.primary.Load()}
	}
	return nil
}

// sendDirect sends cmd on a temporary connection whose handshake only authenticates. It tries addrs
// in order until a server replies with something other than NOTBUSY. answered is false if every
// server was unreachable or refused cmd temporarily.
func (n *node) sendDirect(ctx context.Context, addrs []string, cmd *Cmd) (answered bool, err error) {
	if len(addrs) == 0 || n.leases.Open.Err() != nil || cmd.check() != nil {
		return false, nil
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	defer context.AfterFunc(n.leases.Alive, cancel)()
	for _, addr := range addrs {
		m := &member{addr: addr, dial: n.dial}
		h := &m.dial.Handshake
		h.LoginOnly = true
		h.Name = ""
		h.Steps = nil
		if m.connect(ctx) != nil {
			continue
		}
		outcome := m.do(ctx, cmd)
		m.release()
		refusal, _ := outcome.(*ServerError)
		if v := verdictOf(refusal, ""); fdengine.FateOf(outcome) == carry.NotSent || v.Then != fdengine.Deliver || v.Conn != fdengine.Keep {
			continue
		}
		if answered, err = true, outcome; codeOf(err) != "NOTBUSY" {
			break
		}
	}
	return answered, err
}
