package stream

import (
	"context"
	"slices"
	"time"
)

// scanEvery is the pause between two passes over the group's expired and released entries.
const scanEvery = time.Second

// scan schedules those passes. A pass takes one entry at a time, when a worker is ready for it, so
// a consumer never hoards expired entries.
//
// New and expired entries share the consumer's time. After each expired entry, new ones get the
// turn for as long as that one took, up to scanEvery, and at least for one entry. A job that keeps
// failing therefore starves nothing, and neither does a backlog of new ones.
type scan struct {
	cursor string    // the last id of the current pass so far; empty between passes
	end    string    // the highest pending id when the pass began
	due    time.Time // of the next pass

	yield      bool      // a new entry goes next, if there is one
	yieldUntil time.Time // new entries go first until then
	delivered  time.Time // of an expired entry, if that was the last step

	closed []string // consumers whose prefetched entries were reclaimed after they closed
}

// resume accounts for the time that the worker spent on an expired entry.
func (s *scan) resume() {
	if s.delivered.IsZero() {
		return
	}
	now := time.Now()
	s.yieldUntil, s.due = now.Add(min(now.Sub(s.delivered), scanEvery)), now.Add(scanEvery)
	s.delivered = time.Time{}
}

// wait returns the time until there is something to scan: 0, or at least a millisecond.
func (s *scan) wait() time.Duration {
	if left := time.Until(s.due); s.cursor == "" && left > 0 {
		return max(left, time.Millisecond)
	}
	return 0
}

// hasTurn reports whether to look for an expired entry before taking a new one.
func (s *scan) hasTurn() bool { return !s.yield && s.wait() == 0 && !time.Now().Before(s.yieldUntil) }

// postpone gives the turn to other entries for one interval.
func (s *scan) postpone() { s.yieldUntil = time.Now().Add(scanEvery) }

// nothingNew ends the turn of new entries early.
func (s *scan) nothingNew() { s.yield, s.yieldUntil = false, time.Time{} }

// reclaimed records the delivery of an entry that was found in state p. Only Close sets a delivery
// count of 0.
func (s *scan) reclaimed(p Pending) {
	s.delivered = time.Now()
	if p.Deliveries == 0 && p.Consumer != "" && !slices.Contains(s.closed, p.Consumer) {
		s.closed = append(s.closed, p.Consumer)
	}
}

// findExpired makes the next expired entry of the pass current, if there is one.
func (c *Consumer) findExpired(ctx context.Context) error {
	s := &c.scan
	r := Range{From: "(" + s.cursor, To: s.end, Count: 2, MinIdle: c.expiry()}
	if s.cursor == "" {
		c.removeClosed(ctx)
		r.From, r.To = "-", "+"
	}
	asked := time.Now()
	list, err := c.group.Pending(ctx, r)
	if err == nil && len(list) > 1 && s.cursor == "" {
		// Without an end, new jobs that keep failing could prolong the pass for ever.
		s.end, err = c.group.LastPending(ctx)
	}
	if err != nil {
		return err
	}
	s.cursor, s.due = "", time.Now().Add(scanEvery)
	if len(list) == 0 {
		return nil
	}
	p := list[0]
	if len(list) > 1 && s.end != "" {
		s.cursor = p.ID
	}
	s.yield = true
	// An entry that expired while it waited here was never delivered, so it keeps its count.
	waiting := func(e candidate) bool { return e.ID == p.ID && p.Consumer == c.name && p.Deliveries == e.count }
	if !slices.ContainsFunc(c.ahead, waiting) {
		c.current = &candidate{Entry: Entry{ID: p.ID}, expired: c.observe(p, asked), count: -1}
		c.took(p.ID)
	}
	return nil
}
