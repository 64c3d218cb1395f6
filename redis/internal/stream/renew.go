package stream

import (
	"context"
	"errors"
	"slices"
	"time"
)

// A prefetched entry is delivered without a round trip only while it is fresh. After that it needs
// a check and a claim, which restart its TTR. Busy workers would spend most of their time on those
// round trips, so one claim also renews the entries that they are likely to take next. For a slow
// worker no further entries are renewed, so they still expire and go to other consumers.

// freshFor is how long after its read or renewal a prefetched entry may be delivered without a
// round trip.
func (m member) freshFor() time.Duration { return m.grace() / 2 }

// pace estimates how many prefetched entries the workers take before those entries need another
// claim.
type pace struct {
	streak    int       // deliveries since the last call of Consumer.renew, or since the workers paused
	delivered time.Time // when an entry was delivered; zero if the last Consumer.Next delivered none
}

// resume is called at the start of Consumer.Next. It resets the count of consecutive deliveries if
// the given pause has passed since the last one.
func (p *pace) resume(pause time.Duration) {
	if !p.delivered.IsZero() && time.Since(p.delivered) >= pause {
		p.streak = 0
	}
	p.delivered = time.Time{}
}

func (p *pace) count() { p.streak, p.delivered = p.streak+1, time.Now() }

// renew restarts the TTR of a prefetched entry together with some that follow it. It reports false
// if e still needs a claim of its own.
func (c *Consumer) renew(ctx context.Context, e *candidate) (bool, error) {
	next := c.ahead[:min(2*c.pace.streak, len(c.ahead))]
	c.pace.streak = 0
	if len(next) == 0 || e.own.missed {
		return false, nil
	}
	asked := time.Now()
	list, err := c.group.Pending(ctx, Range{From: e.ID, To: next[len(next)-1].ID, Count: 1 + len(next), Consumer: c.name})
	if err != nil {
		return false, err
	}
	wanted := byID(next)
	wanted[e.ID] = e
	// XCLAIM takes one minimum idle time for all entries, which cannot prove that each is still
	// ours. So claim only entries that cannot expire, and go to another consumer, before the
	// claim's deadline.
	claim := Claim{MinIdle: c.ttr, Deliveries: e.count}
	for _, p := range list {
		if wanted[p.ID] != nil && p.Deliveries == e.count && p.Idle < c.ttr/2 {
			wanted[p.ID].own.listed(c.member, c.observe(p, asked))
			claim.IDs, claim.MinIdle = append(claim.IDs, p.ID), min(claim.MinIdle, p.Idle)
		}
	}
	if !slices.Contains(claim.IDs, e.ID) {
		return false, nil
	}
	sent := time.Now()
	renewed, err := c.claimAll(ctx, asked.Add(c.ttr/2), claim, wanted)
	for _, r := range renewed {
		r.read = sent
	}
	if err == nil && len(renewed) < len(claim.IDs) {
		err = c.findTrimmed(ctx, next) // their turn may come too late to prove a trim
	}
	if errors.Is(err, errWindow) {
		return false, nil
	}
	return e.read.Equal(sent) && time.Since(sent) < c.ttr/10, err
}

func byID(entries []candidate) map[string]*candidate {
	index := make(map[string]*candidate, len(entries))
	for i := range entries {
		index[entries[i].ID] = &entries[i]
	}
	return index
}

// maxClaimIDs keeps an XCLAIM below 3,999 arguments, the limit of ElastiCache Serverless.
const maxClaimIDs = 3900

// claimAll claims the wanted entries with as few XCLAIMs as possible, and sends none after the
// deadline. It returns those that were claimed.
func (m member) claimAll(ctx context.Context, deadline time.Time, claim Claim, wanted map[string]*candidate) ([]*candidate, error) {
	var claimed []*candidate
	for ids := range slices.Chunk(claim.IDs, maxClaimIDs) {
		claim.IDs = ids
		sent := time.Now()
		entries, err := m.claimBefore(ctx, deadline, claim)
		returned := make(map[string]bool, len(entries))
		for _, e := range entries {
			returned[e.ID] = true
		}
		for _, id := range ids {
			wanted[id].own.claimed(m, claim, sent, returned[id], err)
			if returned[id] {
				claimed = append(claimed, wanted[id])
			}
		}
		if err != nil {
			return claimed, err
		}
	}
	return claimed, nil
}
