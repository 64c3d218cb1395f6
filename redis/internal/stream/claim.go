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
// compare-and-swap for one TTR: a rival has to wait until the idle time reaches the TTR, and its
// own idle time then has to grow to the observed one. After that window the check is repeated.

// member is the part of a consumer that never changes, and so may be used without a lock.
type member struct {
	group Group
	name  string
	ttr   time.Duration
}

// grace is how long after its TTR an entry becomes free to reclaim. It lets a prefetched entry be
// delivered without a round trip while it is recent, and covers the reply's way to the consumer.
func (m member) grace() time.Duration { return min(m.ttr/10, 200*time.Millisecond) }

// expiry is the idle time at which an entry may be reclaimed. The server counts in milliseconds.
func (m member) expiry() time.Duration {
	return (m.ttr + m.grace()).Truncate(time.Millisecond) + time.Millisecond
}

// observation is the state of a pending entry at some time after asked.
type observation struct {
	Pending
	asked time.Time
}

// observe treats an entry that XNACK has left without an owner or an idle time as expired.
func (m member) observe(p Pending, asked time.Time) *observation {
	if p.Idle < 0 {
		p.Idle = m.expiry()
	}
	return &observation{p, asked}
}

// maxClaims bounds the attempts of one swap that reach the server, or may have.
const maxClaims = 4

// errWindow is the cause of a claim that was given up because its check had become too old.
var errWindow = errors.New("redis: the check before a claim is out of date")

// swap claims an entry if decide accepts its current state. seen is an optional first observation.
// It returns the claimed entry, or nil if the entry is not pending or was declined. doubt reports
// that an earlier attempt may have succeeded; decide has then been called again.
func (m member) swap(ctx context.Context, id string, seen *observation, decide func(Pending) (Claim, bool)) (
	claimed *Entry, doubt bool, err error,
) {
	window := m.ttr
	for claims := 0; claims < maxClaims; seen = nil {
		if seen == nil {
			asked := time.Now()
			list, err := m.group.Pending(ctx, Range{From: id, To: id, Count: 1})
			if err != nil || len(list) == 0 {
				return nil, doubt, err
			}
			seen = m.observe(list[0], asked)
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
		switch {
		case len(entries) > 0:
			return &entries[0], doubt, nil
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

// claimBefore runs a claim that is not sent after the deadline.
func (m member) claimBefore(ctx context.Context, deadline time.Time, claim Claim) ([]Entry, error) {
	limited, cancel := context.WithDeadline(ctx, deadline)
	defer cancel()
	entries, err := m.group.Claim(limited, claim)
	if ctx.Err() == nil && limited.Err() != nil && errors.Is(err, context.DeadlineExceeded) {
		err = &fdengine.CallError{Fate: fdengine.FateOf(err), Class: fdengine.ErrTimeout, Cause: errWindow}
	}
	return entries, err
}
