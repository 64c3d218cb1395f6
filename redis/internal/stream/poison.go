package stream

import (
	"cmp"
	"container/heap"
	"context"
	"slices"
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
	queue   poisonQueue
	// notBefore spaces the failed retries of all entries, or many would keep the connection down.
	notBefore time.Time
	// mendedAt is when a retry first succeeded after the last failure, or zero. The fault is then
	// probably over, so the entries that were scheduled earlier need not wait out their pauses.
	mendedAt time.Time
	hadTurn  bool // the last call of findExpired chose a retry
}

type poisonEntry struct {
	id    string
	index int // its position in the queue
	count int // candidate.count after the last try
	pause time.Duration
	tried time.Time
}

func (p *poisonEntry) due() time.Time { return p.tried.Add(p.pause) }

// poisonQueue implements heap.Interface. Its first entry is the next to be due.
type poisonQueue []*poisonEntry

func (q poisonQueue) Len() int           { return len(q) }
func (q poisonQueue) Less(i, j int) bool { return q[i].due().Before(q[j].due()) }

func (q poisonQueue) Swap(i, j int) {
	q[i], q[j] = q[j], q[i]
	q[i].index, q[j].index = i, j
}

func (q *poisonQueue) Push(p any) { *q = append(*q, p.(*poisonEntry)) }

func (q *poisonQueue) Pop() any {
	last := len(*q) - 1
	p := (*q)[last]
	*q = slices.Delete(*q, last, last+1)
	return p
}

// due returns the entry to retry now, or nil.
func (l *poisonList) due() *poisonEntry {
	if len(l.queue) == 0 || time.Now().Before(l.notBefore) {
		return nil
	}
	if p := l.queue[0]; !time.Now().Before(p.due()) || p.tried.Before(l.mendedAt) {
		return p
	}
	return nil
}

// restartPause makes p due one pause from now.
func (l *poisonList) restartPause(p *poisonEntry) {
	p.tried = time.Now()
	heap.Fix(&l.queue, p.index)
}

func (l *poisonList) remove(p *poisonEntry) {
	heap.Remove(&l.queue, p.index)
	delete(l.entries, p.id)
}

// delivered records the delivery of an entry, which need not be in the list.
func (l *poisonList) delivered(id string) {
	if p := l.entries[id]; p != nil {
		l.remove(p)
		l.mendedAt = cmp.Or(l.mendedAt, time.Now())
	}
}

func (l *poisonList) has(seen *observation) bool { return l.entries[seen.ID] != nil }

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
	l.mendedAt = time.Time{}
	if p := l.entries[e.ID]; p != nil {
		p.count = e.count
		l.restartPause(p)
		return
	}
	l.entries[e.ID] = &poisonEntry{id: e.ID, index: len(l.queue), count: e.count, pause: minPoisonPause, tried: time.Now()}
	heap.Push(&l.queue, l.entries[e.ID])
	if c.Poisoned != nil {
		c.Poisoned(e.ID, e.own.lastCut)
	}
}

// retryPoison makes a poison entry c.current, or forgets it if it is no longer pending.
func (c *Consumer) retryPoison(ctx context.Context, p *poisonEntry) error {
	id, asked := p.id, time.Now()
	list, err := c.group.Pending(ctx, Range{From: id, To: id, Count: 1})
	if err != nil {
		return err
	}
	c.scan.yield = true
	if len(list) == 0 {
		c.poison.remove(p)
		return nil
	}
	p.pause = min(2*p.pause, maxPoisonPause)
	c.poison.restartPause(p) // in case another consumer holds the entry
	c.current = &candidate{Entry: Entry{ID: id}, expired: c.observe(list[0], asked), count: p.count, retry: true}
	c.took(id)
	return nil
}
