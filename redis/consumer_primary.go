package redis

import "context"

// ReachPrimary acknowledges an id that no entry has. A primary changes and replicates nothing, even if it
// is full. A replica refuses, so the client, or a proxy before it, looks for the primary and tries there.
func (g *streamGroup) ReachPrimary(ctx context.Context) error {
	err := g.client.Do(ctx, XAck(g.key, g.group, "0-0").AllowReplay())
	if serverAnswered(err) && !transient(err) {
		return nil // a denial says nothing about the role, and a repeat would not help
	}
	return err
}

func (g *streamGroup) IsMissing(err error) bool { return codeOf(err) == "NOGROUP" }
