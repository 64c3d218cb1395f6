package stream

import (
	"context"
	"errors"
	"time"

	"github.com/fdengine/fullduplex/carry"
	"github.com/fdengine/fullduplex/fdengine"
)

// XCLAIM does not check an entry's owner, but it can require a minimum idle time, and every claim
// resets the idle time. So XPENDING followed by an XCLAIM that requires the observed idle time acts
// as a compare-and-swap: it fails if another consumer has claimed the entry in between.
//
// That holds for one TTR (time to run) after the XPENDING. Another consumer cannot claim the entry
// before its idle time reaches the TTR, and after that claim the idle time has to grow to the
// observed value again. If the XCLAIM cannot be sent within that time, the XPENDING is repeated.

// member is the part of a consumer that never changes, and so may be used without a lock.
type member struct {
	group Group
	name  string
	ttr   time.Duration
}

// grace is the extra time after an entry's TTR (time to run) before it may be reclaimed. It lets a
// recently prefetched entry be delivered without a round trip, and covers the reply's transit time
// to the consumer.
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

// maxClaims limits the XCLAIM attempts in one call of member.swap. An attempt that is abandoned
// because its XPENDING check became too old does not count.
const maxClaims = 4

// errWindow is the cause of a claim that was abandoned because its XPENDING check had become too
// old.
var errWindow = errors.New("redis: the check before a claim is out of date")

// swapRequest is the arguments of member.swap.
type swapRequest struct {
	id        string
	own       *ownership   // records the server's replies
	seen      *observation // if not nil, it replaces the first XPENDING check
	atPrimary *bool        // see listOwn

	decisive func(Pending) bool          // see listOwn
	decide   func(Pending) (Claim, bool) // returns the claim, or declines
}

// swap claims an entry if r.decide accepts its current state. It returns the claimed entry, or nil if
// the entry is not pending or was declined. The doubt result is true if a claim lost its reply and may
// have succeeded; r.decide was then called again with the new state.
func (m member) swap(ctx context.Context, r swapRequest) (claimed *Entry, doubt bool, err error) {
	own, seen := r.own, r.seen
	window := m.ttr
	var cut error // the error of the last claim that lost its connection
	// Even the last claim is followed by an XPENDING if it was answered, to detect a trim or a rival.
	for claims := 0; claims < maxClaims || err == nil; seen = nil {
		scanned := seen != nil
		if !scanned {
			asked := time.Now()
			list, err := m.listOwn(ctx, Range{From: r.id, To: r.id, Count: 1}, r.atPrimary, 1, r.decisive)
			if err == nil && len(list) == 0 {
				own.vanished()
			}
			if err != nil || len(list) == 0 {
				return nil, doubt, err
			}
			seen = m.observe(list[0], asked)
		}
		claim, ok := r.decide(seen.Pending)
		if !ok {
			*own = ownership{}
			return nil, doubt, nil
		}
		if claims == maxClaims {
			return nil, doubt, cut // a cut claim that ran late may be why the last one failed
		}
		own.listed(m, seen)
		claim.IDs, claim.MinIdle = []string{r.id}, seen.Idle
		var entries []Entry
		sent := time.Now()
		entries, err = m.claimBefore(ctx, seen.asked.Add(window), claim)
		own.claimed(m, claim, sent, len(entries) > 0, err)
		*r.atPrimary = err == nil
		fate := fdengine.FateOf(err)
		doubt = doubt || fate == carry.MaybeExecuted
		if len(entries) > 0 {
			return &entries[0], doubt, nil
		}
		switch {
		case err == nil && scanned: // another consumer claimed the entry first, or it was deleted
			return nil, false, nil
		case errors.Is(err, errWindow):
			// Allow more time between XPENDING and XCLAIM. Otherwise no XCLAIM would ever be sent
			// on a link whose round trip exceeds the TTR.
			window *= 2
		case err == nil:
			claims++
		case fate == carry.MaybeExecuted && ctx.Err() == nil:
			claims++
			own.cuts++
			own.lastCut = err
			cut = err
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
