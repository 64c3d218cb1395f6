package stream

import (
	"context"
	"slices"
	"time"

	"github.com/fdengine/fullduplex/carry"
	"github.com/fdengine/fullduplex/fdengine"
)

// ownership decides whether an entry that is no longer pending was trimmed or completed.
//
// Since Redis 7, XCLAIM drops a trimmed or deleted entry from the pending list and does not return
// it. An entry that another worker has completed looks the same. So an entry counts as trimmed only
// if it vanished after a claim of ours, and before any other consumer could have claimed it.
type ownership struct {
	until    time.Time // no other consumer can claim the entry before this time, unless it was released
	released bool      // a release has run, or may still run
	missed   bool      // a claim did not return the entry or lost its reply, so it may have dropped the entry
	trimmed  bool

	// countAssumed means that a joint claim has left the delivery count to the server. It differs from
	// ours if a rival took and released the entry just before. The next claim sets it.
	countAssumed bool

	cuts    int // claims that lost their connection; see poison.go
	lastCut error
}

// expiresAt returns the earliest time at which an entry can be reclaimed, if a command sent at the
// given time has reported or set its idle time. It allows for the server's rounding.
func (m member) expiresAt(sent time.Time, idle time.Duration) time.Time {
	return sent.Add(m.expiry() - idle - time.Millisecond)
}

func (o *ownership) exclusive() bool { return !o.released && time.Now().Before(o.until) }

// countMatches reports whether p, which is pending for this consumer, is the delivery with that count.
func (o *ownership) countMatches(p Pending, count int) bool {
	provedByTime := o.countAssumed && o.exclusive()
	return p.Deliveries == count || provedByTime
}

// listed records that XPENDING has just listed the entry, and that this consumer may claim it.
func (o *ownership) listed(m member, seen *observation) {
	// The server measured the idle time at some point of the round trip. A known time within that
	// range is the better bound, above all if the command waited out an outage.
	earliest := m.expiresAt(seen.asked, seen.Idle)
	latest := time.Now().Add(m.expiry() - seen.Idle)
	if o.until.Before(earliest) || o.until.After(latest) {
		o.until = earliest
	}
	// A lost claim can still run late. For a redelivered entry, a completion by its earlier holder
	// is the likelier reason to vanish.
	o.missed, o.trimmed = o.missed && seen.Deliveries == 1, false
}

// claimed records the outcome of a claim that was sent at the given time.
func (o *ownership) claimed(m member, claim Claim, sent time.Time, returned bool, err error) {
	lost := fdengine.FateOf(err) == carry.MaybeExecuted
	if returned {
		o.until = m.expiresAt(sent, claim.Idle)
		o.countAssumed = false
	} else if err == nil || lost {
		o.missed = true
	}
	o.released = o.released || claim.Idle > 0 && (returned || lost)
}

// vanished records that XPENDING has just failed to list the entry.
func (o *ownership) vanished() { o.trimmed = o.trimmed || o.missed && o.exclusive() }

// findTrimmed looks up the prefetched entries that a claim may have dropped. The entries come from
// one read, in order, so one XPENDING range covers them.
func (c *Consumer) findTrimmed(ctx context.Context, entries []candidate) error {
	undecided := func(e candidate) bool { return e.Fields != nil && e.own.missed && !e.own.trimmed && e.own.exclusive() }
	if !slices.ContainsFunc(entries, undecided) {
		return nil
	}
	list, err := c.group.Pending(ctx, Range{From: entries[0].ID, To: entries[len(entries)-1].ID, Count: c.batch})
	if err != nil {
		return err
	}
	absent := byID(entries)
	for _, p := range list {
		delete(absent, p.ID)
	}
	for _, e := range absent {
		e.own.vanished()
	}
	return nil
}
