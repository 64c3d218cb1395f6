package stream

import (
	"context"
	"slices"

	"github.com/fdengine/fullduplex/pool"
)

// Origin identifies the server that has delivered an entry. On another, its id may name another entry.
// A zero field proves nothing.
type Origin struct {
	Conn    *pool.Conn // a connection to that server, which ends when the server does
	History string     // the replication id that the server had before the delivery
}

// CommonOrigin returns the fields in which the origins of all the reservations agree. There must be one.
func CommonOrigin(all []*Reservation) (common Origin) {
	for i, r := range all {
		switch {
		case r.Origin == nil:
			return Origin{}
		case i == 0:
			common = *r.Origin
		}

		if r.Origin.Conn != common.Conn {
			common.Conn = nil
		}
		if r.Origin.History != common.History {
			common.History = ""
		}
	}
	return common
}

// Held returns the reservations whose entries are still pending for them. They must belong to one
// consumer. It changes nothing, and usually takes one command.
func Held(ctx context.Context, all []*Reservation) ([]*Reservation, error) {
	held, err := listHeld(ctx, all)
	if len(held) == len(all) {
		return held, nil
	}

	group := all[0].member.group
	if err != nil && !group.IsMissing(err) {
		return nil, err
	}
	if err := group.ReachPrimary(ctx); err != nil {
		return nil, err
	}
	return listHeld(ctx, all)
}

// listHeld is Held, but believes a demoted server.
func listHeld(ctx context.Context, all []*Reservation) (held []*Reservation, err error) {
	rest := slices.SortedFunc(slices.Values(all), func(a, b *Reservation) int { return compareIDs(a.ID, b.ID) })
	for len(rest) > 0 {
		m := rest[0].member
		page := Range{From: rest[0].ID, To: rest[len(rest)-1].ID, Count: len(rest), Consumer: m.name}
		list, err := m.group.Pending(ctx, page)
		if err != nil {
			return nil, err
		}

		for _, p := range list {
			for len(rest) > 0 && !above(rest[0].ID, p.ID) {
				if rest[0].ID == p.ID && rest[0].isListed(p) {
					held = append(held, rest[0])
				}
				rest = rest[1:]
			}
		}
		if len(list) < page.Count {
			break
		}
	}
	return held, nil
}

// isListed is holds for a caller that lacks the lock. It waits for a running Touch or release.
func (r *Reservation) isListed(p Pending) bool {
	r.busy <- struct{}{}
	defer r.unlock()
	return r.holds(p)
}
