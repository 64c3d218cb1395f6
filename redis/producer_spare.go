package redis

import (
	"context"
	"time"

	"github.com/fdengine/fullduplex/redis/internal/lane"
)

// This file lets the first batch use the lane of Check, which saves three round trips. Only jobsub does that,
// because it sends a job soon after its Check, and only if it keeps no record of its lanes: this one has a TTL
// until a batch has run in it.

// spareFor is how long the lane of Check waits for a batch. After a longer time, a new lane is the better
// test of the connection, since a failure to open one leaves no job in doubt.
const spareFor = time.Second

// spareLane is a lane that has passed Check, and has had no batch.
type spareLane struct {
	lane.Lane
	checked time.Time
}

// keepSpare keeps l for the first batch, or else deletes it.
func (s *sender) keepSpare(ctx context.Context, l *lane.Lane) {
	usable := l.Probed && s.limit != nil && s.trace != nil && s.trace.WantsCheck()
	if !usable || !s.spare.CompareAndSwap(nil, &spareLane{*l, time.Now()}) {
		s.delete(ctx, l)
	}
}

// takeSpare replaces l with the lane of Check, and reports whether it could.
func (s *sender) takeSpare(ctx context.Context, l *lane.Lane) bool {
	spare := s.spare.Swap(nil)
	if spare == nil {
		return false
	}
	if time.Since(spare.checked) > spareFor {
		s.delete(ctx, &spare.Lane)
		return false
	}
	*l = spare.Lane
	l.TTL, l.Spare = s.laneTTL, true
	return true
}

// deleteSpare deletes the lane of Check if no batch has taken it.
func (s *sender) deleteSpare(ctx context.Context) {
	if spare := s.spare.Swap(nil); spare != nil {
		s.delete(ctx, &spare.Lane)
	}
}
