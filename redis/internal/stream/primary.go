package stream

import "context"

// Reads take another connection than all other commands. After a failover they can reach the new primary
// while XPENDING still goes to the demoted server, which answers from older data. A write would be refused
// there, and move the connection. So an answer that leads to a write needs no check, but one by which the
// consumer would give up an entry does.

// listOwn lists a range in which this consumer expects want entries that mine accepts. If there are fewer,
// it asks again at the primary.
//
// atPrimary means that a write has succeeded since the entries were read. listOwn then believes the first
// answer, and it sets atPrimary itself, so that all entries of a read cost one check.
func (m member) listOwn(ctx context.Context, r Range, atPrimary *bool, want int, mine func(Pending) bool) ([]Pending, error) {
	list, err := m.group.Pending(ctx, r)
	if err != nil && !m.group.IsMissing(err) {
		return nil, err
	}
	for _, p := range list {
		if mine(p) {
			want--
		}
	}
	if want <= 0 || *atPrimary {
		return list, err
	}

	if err := m.group.ReachPrimary(ctx); err != nil {
		return nil, err
	}
	*atPrimary = true
	return m.group.Pending(ctx, r)
}
