package stream

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"
)

// Close releases the entries that were not delivered, and then tries to leave the group. A failure
// to leave is not an error. Next must not be called afterwards.
func (c *Consumer) Close(ctx context.Context) error {
	if e := c.current; c.slots != nil && e != nil && e.claiming > 0 {
		e.count, e.joint = e.claiming, true // a stop spends no try: undo this claim like a joint one
	}
	c.slots = nil // releaseUnknown recovers into c.ahead
	var current []candidate
	if e := c.current; e != nil && e.count >= 0 {
		current = []candidate{*e}
	}
	err := errors.Join(c.release(ctx, current), c.release(ctx, c.ahead), c.releaseRedeliveries(ctx))
	trimmed := c.countTrimmed(ctx, current) + c.countTrimmed(ctx, c.ahead)
	c.ahead = nil
	if err == nil && c.wasCut {
		c.releaseUnknown(ctx)
	}
	c.inDoubt = c.inDoubt || err != nil || c.current != nil && c.current.claiming > 0
	c.current = nil
	c.removeClosed(ctx)
	c.Leave(ctx)
	if trimmed > 0 {
		err = errors.Join(err, fmt.Errorf("redis: cannot release %d of the prefetched entries: trimmed or deleted from the stream", trimmed))
	}
	return err
}

// releaseRedeliveries releases the entries that were claimed or recovered for Slots.
func (c *Consumer) releaseRedeliveries(ctx context.Context) error {
	entries := slices.Concat(c.recovered, c.joint.claimed)
	c.recovered, c.joint.claimed = nil, nil
	c.inDoubt = c.inDoubt || slices.ContainsFunc(entries, func(e candidate) bool { return e.claiming > 0 })
	slices.SortStableFunc(entries, func(a, b candidate) int { return compareIDs(a.ID, b.ID) })
	return c.releaseAmong(ctx, entries, shortList) // jobs that wait for a retry lie between them
}

// countTrimmed counts the prefetched entries that are known to be trimmed.
func (c *Consumer) countTrimmed(ctx context.Context, entries []candidate) (n int) {
	_ = c.findTrimmed(ctx, entries) // a failure only lowers the count
	for _, e := range entries {
		if e.Fields != nil && e.own.trimmed {
			n++
		}
	}
	return n
}

// unknownWait is the timeout of releaseUnknown. It is short because a lost reply often means an
// outage.
const unknownWait = time.Second

// releaseUnknown releases the entries of a read whose reply was lost. Any entries that it misses
// expire on their own.
func (c *Consumer) releaseUnknown(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, unknownWait)
	defer cancel()
	c.behind = true
	for c.recovering() && c.recover(ctx) == nil && c.release(ctx, c.ahead) == nil {
		c.ahead = nil
	}
	c.ahead = nil
}

// Leave removes a closed consumer from the group, unless entries are pending for it or a command
// that may still run could add some. It only reads c, so calls may be concurrent.
func (c *Consumer) Leave(ctx context.Context) {
	if c.joined && !c.inDoubt {
		_ = c.group.RemoveIfEmpty(ctx, c.name) // the ACL may deny this, and a leftover name is harmless
	}
}

// removeClosed removes consumers that could not leave, because the entries that they had released
// were still pending for them.
func (c *Consumer) removeClosed(ctx context.Context) {
	for _, name := range c.scan.closed {
		if name != c.name {
			_ = c.group.RemoveIfEmpty(ctx, name) // best effort: a leftover name is harmless
		}
	}
	if ctx.Err() == nil {
		c.scan.closed = nil
	}
}

// release releases those of the entries that this consumer still owns. The entries must be sorted
// by id, and come from one read or one recovery.
func (c *Consumer) release(ctx context.Context, entries []candidate) error {
	return c.releaseAmong(ctx, entries, c.batch)
}

// releaseAmong is release for sorted entries that are among the next count of this consumer.
func (c *Consumer) releaseAmong(ctx context.Context, entries []candidate, count int) error {
	if len(entries) == 0 {
		return nil
	}
	wanted := byID(entries)
	asked := time.Now()
	isWanted := func(p Pending) bool { return wanted[p.ID] != nil && wanted[p.ID].count == p.Deliveries }
	span := Range{From: entries[0].ID, To: entries[len(entries)-1].ID, Count: count, Consumer: c.name}
	list, err := c.listOwn(ctx, span, &c.atPrimary, len(wanted), isWanted)
	// A claim has one MinIdle, which must exclude an entry that a rival claims meanwhile. Entries that
	// can expire before the deadline therefore do not share a claim with younger ones.
	var young, old []Claim
	for _, p := range list {
		if e := wanted[p.ID]; isWanted(p) {
			e.own.listed(c.member, c.observe(p, asked))
			if p.Idle < c.ttr/2 {
				young = c.addRelease(young, e, p.Idle)
			} else {
				old = c.addRelease(old, e, p.Idle)
			}
		}
	}
	for _, claim := range slices.Concat(young, old) {
		if err == nil {
			_, err = c.claimAll(ctx, asked.Add(c.ttr/2), claim, wanted)
		}
	}
	if errors.Is(err, errWindow) {
		return nil // too late to release the entries, but they expire on their own
	}
	return err
}

// addRelease adds e, which has the given idle time, to the claim that sets its delivery count.
func (m member) addRelease(claims []Claim, e *candidate, idle time.Duration) []Claim {
	deliveries := -1
	if e.Fields != nil || e.joint {
		deliveries = e.count - 1 // undo the delivery that the read or the claim counted
	}
	i := slices.IndexFunc(claims, func(c Claim) bool { return c.Deliveries == deliveries })
	if i < 0 {
		i = len(claims)
		claims = append(claims, Claim{MinIdle: m.expiry(), Idle: m.expiry(), Deliveries: deliveries})
	}
	claims[i].IDs, claims[i].MinIdle = append(claims[i].IDs, e.ID), min(claims[i].MinIdle, idle)
	return claims
}
