package stream

import (
	"context"
	"time"
)

// LimitReads makes each read ask for at most limit() new entries, which must be positive. Call it
// before the first Next.
func (c *Consumer) LimitReads(limit func() int) { c.group = limitedGroup{c.group, limit} }

type limitedGroup struct {
	Group
	limit func() int
}

func (g limitedGroup) Read(ctx context.Context, count int, block time.Duration) ([]Entry, error) {
	return g.Group.Read(ctx, min(count, g.limit()), block)
}
