package redis

import (
	"context"

	"github.com/fdengine/fullduplex/fdengine"
)

type primaryKey struct{}

// WithPrimary returns a context whose reads go to the primary in spite of Options.ReplicaReads. Use
// it for a read that must see an earlier write.
func WithPrimary(ctx context.Context) context.Context {
	return context.WithValue(ctx, primaryKey{}, true)
}

// onPrimary is WithPrimary, but free for a client without replica reads.
func (c *Client) onPrimary(ctx context.Context) context.Context {
	if c.options.ReplicaReads {
		return WithPrimary(ctx)
	}
	return ctx
}

// doRead is Do with Options.ReplicaReads.
func (c *Client) doRead(ctx context.Context, cmd fdengine.Command) error {
	return c.engine.Do(ctx, cmd)
}

// doReads is DoBatch with Options.ReplicaReads.
func (c *Client) doReads(ctx context.Context, cmds []*Cmd, errs []error) error {
	all := make([]fdengine.Command, len(cmds))
	for i, cmd := range cmds {
		all[i] = cmd
	}
	return c.engine.DoBatch(ctx, all, errs)
}
