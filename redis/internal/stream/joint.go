package stream

import (
	"context"
	"errors"
	"math"
	"slices"
	"time"

	"github.com/fdengine/fullduplex/carry"
	"github.com/fdengine/fullduplex/fdengine"
)

// A joint claim takes several expired entries with one XCLAIM. Its minimum idle time excludes those
// that a rival holds. Their delivery counts differ, so it lets the server increment them.
//
// If its reply is lost or too large, each entry gets a claim of its own, which counts no further
// delivery. That also isolates an entry that breaks the connection.
const (
	maxJoint = 250
	// maxJointBytes limits the expected reply, since renewals and other callers wait behind it on the
	// shared connection. Only claims reveal the size of failing jobs, so the first takes one entry.
	maxJointBytes = 256 << 10
	// shrinkFor is how long claims stay smaller after two in a row have lost their replies. The sum
	// of their entries may be above an output limit, and each such claim cuts the shared connection.
	shrinkFor = time.Minute
)

// jointClaims is the state of a consumer's joint claims.
type jointClaims struct {
	claimed []candidate // the undelivered entries of the last claim; those that it returned come first

	entrySize int // the expected bytes of an entry

	lastFailed  bool
	shrunk      int // replaces maxJoint until shrunkUntil
	shrunkUntil time.Time
}

func (j *jointClaims) limit() int {
	fits := maxJointBytes / j.entrySize
	if time.Now().Before(j.shrunkUntil) {
		return min(fits, j.shrunk)
	}
	return min(fits, maxJoint)
}

// measure records the entries that a claim has fetched. A few small ones say little about the
// others, so the limit grows at most fourfold.
func (j *jointClaims) measure(entries ...Entry) {
	if len(entries) == 0 {
		return
	}
	size := 0
	for _, e := range entries {
		size += len(e.ID)
		for name, value := range e.Fields {
			size += len(name) + len(value)
		}
	}
	j.entrySize = max(size/len(entries), j.entrySize/4, 1)
}

func (j *jointClaims) record(size int, failed bool) {
	if failed && j.lastFailed {
		j.shrunk, j.shrunkUntil = size/2, time.Now().Add(shrinkFor)
	}
	j.lastFailed = failed
}

func (c *Consumer) joinable(seen *observation) bool {
	skipped := c.isPrefetched(seen) || c.poison.has(seen) || c.parking(seen.ID)
	return !skipped && seen.Deliveries < math.MaxInt && !c.slots.IsLastTry(seen.Deliveries+1)
}

// nextJoint returns the expired entries for a joint claim into free slots, in order of id. It
// returns nil if the next entry gets a claim of its own.
func (c *Consumer) nextJoint(free int) []*observation {
	expired, limit := c.scan.expired, min(free, c.joint.limit())
	if limit < 2 || len(expired) < 2 || !c.joinable(expired[0]) {
		return nil
	}
	list := []*observation{expired[0]}
	for _, seen := range expired[1:] {
		if len(list) == limit || !above(seen.ID, list[0].ID) {
			break
		}
		if c.joinable(seen) {
			list = append(list, seen)
		}
	}
	if len(list) < 2 {
		return nil
	}
	return list
}

// takeJoint moves the result of nextJoint from the scan to c.joint.claimed, except the entries that
// are gone or that a rival has taken.
func (c *Consumer) takeJoint(ctx context.Context, list []*observation) error {
	s := &c.scan
	chosen, last := observationsByID(list), list[len(list)-1]
	if time.Since(last.asked) >= c.freshFor() {
		_, expired, err := c.listExpired(ctx, Range{From: list[0].ID, To: last.ID, Count: pageSize, MinIdle: c.expiry()})
		if err != nil {
			return err
		}
		list = slices.DeleteFunc(expired, func(seen *observation) bool { return chosen[seen.ID] == nil || !c.joinable(seen) })
	}
	s.expired = slices.DeleteFunc(s.expired, func(seen *observation) bool { return chosen[seen.ID] != nil })
	s.yield, s.misses = true, s.misses+1
	if len(list) == 0 {
		return nil
	}
	return c.claimJoint(ctx, list)
}

// claimJoint sends a joint claim, and records what has become of each entry.
func (c *Consumer) claimJoint(ctx context.Context, list []*observation) error {
	claim := Claim{MinIdle: list[0].Idle, Deliveries: -1, Fetch: true}
	for _, seen := range list {
		claim.IDs, claim.MinIdle = append(claim.IDs, seen.ID), min(claim.MinIdle, seen.Idle)
		c.took(seen.ID)
	}
	sent := time.Now()
	entries, err := c.group.Claim(ctx, claim)
	tooLarge := errors.Is(err, fdengine.ErrTooLarge)
	inDoubt := tooLarge || fdengine.FateOf(err) == carry.MaybeExecuted
	if err != nil && !inDoubt {
		return err
	}
	c.joint.record(len(list), inDoubt)
	c.joint.measure(entries...)

	missing, read := observationsByID(list), time.Now()
	own := ownership{until: c.expiresAt(sent, 0), countAssumed: true}
	for _, e := range entries {
		seen := missing[e.ID]
		if seen == nil || e.Fields == nil {
			inDoubt = true // Redis 6.2 claims a deleted entry, and returns it without its id
			continue
		}
		delete(missing, e.ID)
		c.scan.reclaimed(seen.Pending, false)
		c.joint.claimed = append(c.joint.claimed, candidate{Entry: e, read: read, own: own, count: seen.Deliveries + 1, joint: true})
	}
	c.scan.owed = len(c.joint.claimed)

	ids := slices.DeleteFunc(slices.Clone(claim.IDs), func(id string) bool { return missing[id] == nil })
	if !inDoubt {
		c.missed(ctx, ids, false)
		return nil
	}
	for _, id := range ids {
		count := missing[id].Deliveries + 1
		c.joint.claimed = append(c.joint.claimed, candidate{
			Entry: Entry{ID: id}, own: ownership{missed: true}, expired: missing[id], count: count, claiming: count, joint: true,
		})
	}
	if tooLarge {
		return nil // an entry that is too large by itself reports that with its own claim
	}
	return err
}

func observationsByID(list []*observation) map[string]*observation {
	index := make(map[string]*observation, len(list))
	for _, seen := range list {
		index[seen.ID] = seen
	}
	return index
}
