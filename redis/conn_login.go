package redis

import (
	"context"
	"fmt"
	"time"

	"github.com/fdengine/fullduplex/fdengine"
	"github.com/fdengine/fullduplex/proto/resp"
	"github.com/fdengine/fullduplex/redis/internal/command"
	"github.com/fdengine/fullduplex/redis/internal/failure"
)

// A connection cannot be closed while a pop is outstanding, because the element could be lost. With
// Options.Login, a blocking command is therefore sent in parts. Each has a timeout that ends when
// its connection is due for renewal. The parts count as one running command and one loan, so that
// Shutdown waits for them and no other caller takes their place.

// redialPause is how long a blocking command stays on an expired connection if it cannot get another.
const redialPause = time.Second

// partedCmd sends the parts of one blocking command. Only the last reply reaches the Cmd.
type partedCmd struct {
	dedicatedCmd
	client *core
	wait   *command.Wait // nil before the first part, and if the command must be sent whole

	// These fields describe the current part.
	request command.Args
	// earliest is the time from which a null reply is due to the shortened timeout. An earlier one
	// comes from CLIENT UNBLOCK, and ends the call. It is zero if the timeout was not shortened.
	earliest   time.Time
	unfinished bool // the shortened timeout has ended, so another part must follow
}

// runOn sends the remaining parts, on c and on the connections that replace it.
func (p *partedCmd) runOn(ctx context.Context, c *Conn) error {
	until := c.node.dial.Login.BlockUntil(c.conn)
	for {
		if err := c.roundTrip(ctx, p, p.prepare(ctx, until)); err != nil || !p.unfinished {
			return err
		}
		if c.stale() {
			c.dirty = true
			return failure.NotSent(nil, fmt.Errorf("%w: %w", ErrSessionLost, ErrMasterChanged))
		}
		if p.renew(ctx, c) {
			until = c.node.dial.Login.BlockUntil(c.conn)
		} else {
			until = time.Now().Add(redialPause)
		}
	}
}

// renew replaces the connection of c if it has expired. It reports false if that fails.
func (p *partedCmd) renew(ctx context.Context, c *Conn) bool {
	if expires := c.conn.Expires(); expires.IsZero() || time.Now().Before(expires) {
		return true
	}
	ctx, cancel := failure.Until(ctx, p.wait.End())
	defer cancel()
	if !c.loan.Renew(ctx) {
		return false
	}
	c.conn, c.stream = c.loan.Conn, c.node.dial.Wrap(c.loan.Conn)
	c.stream.Pushed = c.node.host.Pushed
	return true
}

// prepare builds the next part, which ends by the time until unless that is zero. It returns how
// long the part may block.
func (p *partedCmd) prepare(ctx context.Context, until time.Time) (hold time.Duration) {
	first := p.wait == nil
	if first {
		p.wait = p.entry.NewWait(&p.args)
	}
	p.request = p.args
	p.earliest = time.Time{}
	p.unfinished = false
	shorten := p.wait != nil && !until.IsZero() && p.wait.Outlasts(until)
	switch {
	case first && !(shorten && p.anchor(ctx)):
		p.wait = nil
		return p.entry.HoldTime(&p.args)
	case shorten:
		p.request, hold = p.wait.Part(until)
		p.earliest = time.Now().Add(hold - hold/10 - 5*time.Millisecond) // the server's clock differs a little
	default:
		p.request, hold = p.wait.Part(time.Time{})
	}
	return hold
}

func (p *partedCmd) anchor(ctx context.Context) bool {
	return p.wait.Anchor(func(words ...string) []byte {
		cmd := putAll(Build(words[0]), words[1:])
		if p.client.dispatch(p.client.onPrimary(ctx), cmd) != nil {
			return nil
		}
		return cmd.reply
	})
}

// AppendRequest implements fdengine.Command.
func (p *partedCmd) AppendRequest(dst []byte) ([]byte, error) {
	p.clearReply()
	return p.request.AppendTo(dst), nil
}

// DecodeReply implements fdengine.Command.
func (p *partedCmd) DecodeReply(reply fdengine.Reply) error {
	r := resp.NewReader(reply.Frame)
	p.unfinished = r.Null() && !p.earliest.IsZero() && time.Now().After(p.earliest)
	if p.unfinished {
		return nil
	}
	return p.Cmd.DecodeReply(reply)
}
