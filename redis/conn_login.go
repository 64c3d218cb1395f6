package redis

import (
	"context"
	"time"

	"github.com/fdengine/fullduplex/fdengine"
	"github.com/fdengine/fullduplex/proto/resp"
	"github.com/fdengine/fullduplex/redis/internal/command"
	"github.com/fdengine/fullduplex/redis/internal/retry"
)

// A connection cannot be closed while a pop is outstanding, because the element could be lost. With
// Options.Login, a blocking command therefore gets a timeout that ends when its connection is due
// for renewal, and is then sent again.

// blockInParts runs a blocking command for a client with Options.Login.
func (c *core) blockInParts(ctx context.Context, call *retry.Record, cmd *Cmd) error {
	call.Start()
	fresh := *call
	for part := (&blockingPart{dedicatedCmd: dedicatedCmd{cmd}, client: c}); ; *call = fresh { // a served part ends any outage
		conn, err := c.follow(ctx, call, firstCommand{cmd: cmd, part: part})
		if err != nil {
			return err
		}
		if conn.Close(); !part.unfinished {
			return nil
		}
	}
}

// blockingPart sends the parts of one blocking command. Only the last reply reaches the Cmd.
type blockingPart struct {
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

// next prepares the part to send on conn, and returns how long it may block.
func (p *blockingPart) next(ctx context.Context, conn *Conn) (hold time.Duration) {
	first := p.wait == nil
	if first {
		p.wait = p.entry.NewWait(&p.args)
	}
	p.request, p.earliest, p.unfinished = p.args, time.Time{}, false
	until := conn.node.dial.Login.BlockUntil(conn.conn)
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

func (p *blockingPart) anchor(ctx context.Context) bool {
	return p.wait.Anchor(func(words ...string) []byte {
		cmd := putAll(Build(words[0]), words[1:])
		if p.client.dispatch(p.client.onPrimary(ctx), cmd) != nil {
			return nil
		}
		return cmd.reply
	})
}

// AppendRequest implements fdengine.Command.
func (p *blockingPart) AppendRequest(dst []byte) ([]byte, error) {
	p.clearReply()
	return p.request.AppendTo(dst), nil
}

// DecodeReply implements fdengine.Command.
func (p *blockingPart) DecodeReply(reply fdengine.Reply) error {
	r := resp.NewReader(reply.Frame)
	if p.unfinished = r.Null() && !p.earliest.IsZero() && time.Now().After(p.earliest); p.unfinished {
		return nil
	}
	return p.Cmd.DecodeReply(reply)
}
