package stream

import (
	"context"
	"time"
)

// A poison entry breaks the connection whenever it is fetched, as one above the server's output
// limit does. It stays pending and the scan skips it. It is retried on a schedule of its own, which
// starts soon, because the connections may have failed for another reason.
const (
	// maxCuts is how many fetches must lose their connection, each followed by a successful XPENDING,
	// for an entry to count as poison. It is below maxClaims, so one swap can reach it.
	maxCuts = 3

	minPoisonPause = time.Second
	maxPoisonPause = 5 * time.Minute
)

// poisonList is the retry schedule of a consumer's poison entries.
type poisonList struct {
	entries map[string]*poisonEntry
	// notBefore spaces the failed retries of all entries, or many would keep the connection down.
	notBefore time.Time
}

type poisonEntry struct {
	count int // candidate.count after the last try
	pause time.Duration
	due   time.Time
}

// due returns the id of the entry whose retry is most overdue, or "" if none is due.
func (l *poisonList) due() (id string) {
	earliest := time.Now()
	if earliest.Before(l.notBefore) {
		return ""
	}
	for other, p := range l.entries {
		if !p.due.After(earliest) {
			id, earliest = other, p.due
		}
	}
	return id
}

// isPoison reports whether the fetches of e have lost too many connections to go on with it.
func (e *candidate) isPoison() bool {
	if e.Fields != nil {
		return false
	}
	if e.retry {
		return e.own.cuts > 0
	}
	return e.own.cuts >= maxCuts
}

// postponePoison schedules the next try of e.
func (c *Consumer) postponePoison(e *candidate) {
	l := &c.poison
	l.notBefore = time.Now().Add(minPoisonPause)
	if p := l.entries[e.ID]; p != nil {
		p.count, p.due = e.count, time.Now().Add(p.pause)
		return
	}
	l.entries[e.ID] = &poisonEntry{count: e.count, pause: minPoisonPause, due: l.notBefore}
	if c.Poisoned != nil {
		c.Poisoned(e.ID, e.own.lastCut)
	}
}

// retryPoison makes a poison entry c.current, or forgets it if it is no longer pending.
func (c *Consumer) retryPoison(ctx context.Context, id string) error {
	asked := time.Now()
	list, err := c.group.Pending(ctx, Range{From: id, To: id, Count: 1})
	if err != nil {
		return err
	}
	if len(list) == 0 {
		delete(c.poison.entries, id)
		return nil
	}
	p := c.poison.entries[id]
	p.pause = min(2*p.pause, maxPoisonPause)
	p.due = time.Now().Add(p.pause) // in case another consumer holds the entry
	c.current = &candidate{Entry: Entry{ID: id}, expired: c.observe(list[0], asked), count: p.count, retry: true}
	c.took(id)
	c.scan.yield = true
	return nil
}
