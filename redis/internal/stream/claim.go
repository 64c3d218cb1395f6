package stream

import (
	"context"
	"errors"
	"time"

	"github.com/fdengine/fullduplex/carry"
	"github.com/fdengine/fullduplex/fdengine"
)

// XCLAIM does not check an entry's owner, but it checks the idle time, which every claim resets.
// XPENDING followed by an XCLAIM that requires the observed idle time is therefore a
// compare-and-swap for one TTR (time to run). Another consumer cannot claim the entry before its
// idle time reaches the TTR, and after that claim the idle time has to grow to the observed value
// again. Once this window has passed, the check is repeated.

// member is the part of a consumer that never changes, and so may be used without a lock.
type member struct {
	group Group
	name  string
	ttr   time.Duration
}

// grace is the extra time after its TTR before an entry may be reclaimed. It lets a recently
// prefetched entry be delivered without a round trip, and covers the reply's transit time to the
// consumer.
func (m member) grace() time.Duration { return min(m.ttr/10, 200*time.Millisecond) }

// expiry is the idle time at which an entry may be reclaimed. The server counts in milliseconds.
func (m member) expiry() time.Duration {
	return (m.ttr + m.grace()).Truncate(time.Millisecond) + time.Millisecond
}

// observation is the state of a pending entry, as reported by an XPENDING that was sent at time
// asked.
type observation struct {
	Pending
	asked time.Time
}

// observe returns an observation of p. An entry that XNACK has left without an owner or an idle
// time counts as expired.
func (m member) observe(p Pending, asked time.Time) *observation {
	if p.Idle < 0 {
		p.Idle = m.expiry()
	}
	return &observation{p, asked}
}

// maxClaims limits the XCLAIM attempts of one swap that reached the server or may have.
const maxClaims = 4

// errWindow is the cause of a claim that was abandoned because its XPENDING check had become too
// old.
var errWindow = errors.New("redis: the check before a claim is out of date")

// trim is the evidence that an entry was trimmed or deleted from the stream. Since Redis 7, XCLAIM
// removes such an entry from the pending list and does not return it. The server then has no record
// of it, so its holder has to remember the claim.
type trim uint8

const (
	trimUnknown   trim = iota
	trimSuspected      // the last claim did not return the entry, or its reply was lost
	trimConfirmed      // after that, the entry was not pending
)

// trimAfter returns the trim evidence for a pending entry that a claim did not return. err is the
// claim's error.
func trimAfter(err error) trim {
	if err == nil || fdengine.FateOf(err) == carry.MaybeExecuted {
		return trimSuspected
	}
	return trimUnknown
}

// swap claims an entry if decide accepts its current state, and updates the trim evidence in t.
// seen is an optional observation from a scan. It returns the claimed entry, or nil if the entry is
// not pending or decide declined it. doubt reports that an earlier attempt may have succeeded; in
// that case decide was called again with the new state.
func (m member) swap(ctx context.Context, id string, t *trim, seen *observation, decide func(Pending) (Claim, bool)) (
	claimed *Entry, doubt bool, err error,
) {
	window := m.ttr
	for claims := 0; claims < maxClaims; seen = nil {
		scanned := seen != nil
		if !scanned {
			asked := time.Now()
			list, err := m.group.Pending(ctx, Range{From: id, To: id, Count: 1})
			if err == nil && len(list) == 0 && *t == trimSuspected {
				*t = trimConfirmed
			}
			if err != nil || len(list) == 0 {
				return nil, doubt, err
			}
			seen, *t = m.observe(list[0], asked), trimUnknown
		}
		claim, ok := decide(seen.Pending)
		if !ok {
			return nil, doubt, nil
		}
		claim.IDs, claim.MinIdle = []string{id}, seen.Idle
		var entries []Entry
		entries, err = m.claimBefore(ctx, seen.asked.Add(window), claim)
		fate := fdengine.FateOf(err)
		doubt = doubt || fate == carry.MaybeExecuted
		if len(entries) > 0 {
			return &entries[0], doubt, nil
		}
		*t = trimAfter(err)
		switch {
		case err == nil && scanned: // another consumer was faster, or the entry is deleted
			return nil, false, nil
		case errors.Is(err, errWindow):
			window *= 2 // so that a link slower than the TTR still makes progress
		case err == nil, fate == carry.MaybeExecuted && ctx.Err() == nil:
			claims++
		default:
			return nil, doubt, err
		}
	}
	return nil, doubt, err
}

// claimBefore runs a claim, but does not send it after the deadline.
func (m member) claimBefore(ctx context.Context, deadline time.Time, claim Claim) ([]Entry, error) {
	limited, cancel := context.WithDeadline(ctx, deadline)
	defer cancel()
	entries, err := m.group.Claim(limited, claim)
	if ctx.Err() == nil && limited.Err() != nil && errors.Is(err, context.DeadlineExceeded) {
		err = &fdengine.CallError{Fate: fdengine.FateOf(err), Class: fdengine.ErrTimeout, Cause: errWindow}
	}
	return entries, err
}
