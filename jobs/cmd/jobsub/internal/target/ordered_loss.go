package target

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/fdengine/fullduplex/carry"
	"github.com/fdengine/fullduplex/fdengine"
	"github.com/fdengine/fullduplex/internal/lanetrace"
	"github.com/fdengine/fullduplex/jobs/cmd/jobsub/internal/state"
	"github.com/fdengine/fullduplex/jobs/cmd/jobsub/internal/submit"
)

// errAfterLoss is the error of jobs that are not sent because the server has lost earlier ones. Its
// class, ErrClosed, stops the run.
var errAfterLoss = &fdengine.CallError{
	Fate: carry.NotSent, Class: fdengine.ErrClosed, Cause: errors.New("the server has lost jobs that it had acknowledged"),
}

// stallInterval is how long a batch may be pending before its counter is read, and how often that
// is repeated.
const stallInterval = 200 * time.Millisecond

// ackedBatch is an acknowledged batch whose jobs are being settled.
type ackedBatch struct {
	counter    state.Counter
	key        int32 // see place
	next, last int64 // positions of the jobs that are not yet settled

	first  int64          // position of the batch's first job
	failed map[int]string // see lanetrace.Batch
}

// skipFailed advances b past the jobs whose script has failed, and reports whether any job is left.
func (b *ackedBatch) skipFailed() bool {
	for ; b.next <= b.last; b.next++ {
		if _, failed := b.failed[int(b.next-b.first)]; !failed {
			return true
		}
	}
	return false
}

// KeyTTL implements lanetrace.Tracer.
func (q *ordered) KeyTTL() time.Duration { return lastingTTL }

// Timeout implements lanetrace.Tracer.
func (q *ordered) Timeout() time.Duration { return q.timeout }

// Sending implements lanetrace.Tracer.
func (q *ordered) Sending(b lanetrace.Batch) error {
	q.mu.Lock()
	if !slices.Contains(q.mu.keys, b.Key) {
		q.mu.keys = append(q.mu.keys, b.Key)
	}
	q.mu.Unlock()

	if q.series == nil {
		return nil
	}
	if !b.Moved {
		q.mu.Lock()
		lines := q.mu.unsent[:b.Jobs]
		q.mu.unsent = q.mu.unsent[b.Jobs:]
		q.mu.Unlock()
		q.series.Seal(lines)
	}
	return q.series.Sending(b.Key, b.Number-int64(b.Jobs))
}

// Acknowledged implements lanetrace.Tracer.
func (q *ordered) Acknowledged(b lanetrace.Batch) {
	before := b.Number - int64(b.Jobs)
	c := state.Counter{Target: q.t.name, Key: b.Key, Number: b.Number, Time: time.Now().Unix(), Lasting: true}
	if q.series != nil {
		for i := range b.Added {
			if _, failed := b.Failed[i]; !failed {
				q.series.Appended(i, i < len(b.Replies) && b.Replies[i] == lanetrace.Dropped)
			}
		}
	}

	q.mu.Lock()
	defer q.mu.Unlock()
	c.Recreatable = q.ids != nil && q.mu.second && !q.mu.mixed
	acked := ackedBatch{counter: c, next: before + 1, last: before + int64(b.Added), first: before + 1, failed: b.Failed}
	if q.mu.latest[q.mu.second].Key != c.Key {
		q.mu.rekeyed[q.mu.second]++
	}
	acked.key = q.mu.rekeyed[q.mu.second]
	if acked.skipFailed() {
		q.settling.Add(1)
		q.mu.batches = append(q.mu.batches, acked)
	}
	q.mu.latest[q.mu.second] = c
}

// record stores the acknowledgment of a job, so that a loss detected later can be mapped to input
// lines.
func (q *ordered) record(line int64, second, appended bool) {
	q.mu.Lock()
	defer q.mu.Unlock()
	if appended {
		q.mu.appended++
	}

	b := &q.mu.batches[0]
	q.mu.acked.add(line, place{position: b.next, key: b.key, second: second})
	if q.t.evidence != nil {
		q.t.evidence.Add(b.counter, b.next, line)
	}
	b.next++
	if !b.skipFailed() {
		q.mu.batches = q.mu.batches[1:]
		q.settling.Done()
	}
}

// Lost implements lanetrace.Tracer.
func (q *ordered) Lost(key string, gaps []lanetrace.Gap) {
	q.settling.Wait()
	q.mu.Lock()
	at, second := q.progressLocked(), q.mu.latest[true].Key == key
	q.mu.Unlock()
	q.lose(at, second, gaps)
}

// WantsCheck implements lanetrace.Tracer. With a journal, server.auditAtEnd reads the keys of all its runs instead.
func (q *ordered) WantsCheck() bool {
	q.mu.Lock()
	defer q.mu.Unlock()
	failsAnyway := q.mu.halted || q.mu.loss != nil || q.mu.unchecked != nil
	return q.t.evidence == nil && !failsAnyway
}

// Unchecked implements lanetrace.Tracer.
func (q *ordered) Unchecked(err error) {
	if q.WantsCheck() && !errors.Is(err, context.Canceled) { // an interruption is no evidence about the server
		q.mu.Lock()
		defer q.mu.Unlock()
		q.mu.unchecked = err
	}
}

// progress is the state of the sender that has the pending jobs.
type progress struct {
	waiting bool // jobs are pending, and all acknowledged ones are settled
	second  bool
	counter state.Counter // zero before the first acknowledgment
}

func (q *ordered) progress() progress {
	q.mu.Lock()
	defer q.mu.Unlock()
	return q.progressLocked()
}

func (q *ordered) progressLocked() progress {
	return progress{q.mu.pending > 0 && len(q.mu.batches) == 0, q.mu.second, q.mu.latest[q.mu.second]}
}

// lose records and reports the loss of the jobs in gaps of the key of the first or the second
// sender. It does nothing if a loss is already known, or if q is no longer at the given state.
func (q *ordered) lose(at progress, second bool, gaps []lanetrace.Gap) {
	q.reporting.Lock()
	defer q.reporting.Unlock()
	var loss *submit.LossError
	q.mu.Lock()
	if q.mu.loss == nil && q.progressLocked() == at {
		loss = &submit.LossError{Target: q.t.name, Lines: q.mu.acked.doubtful(second, gaps)}
		q.mu.loss = loss
	}
	q.mu.Unlock()
	if loss != nil && q.onLoss != nil {
		q.onLoss(loss)
	}
}

// watch probes the server while a batch is stalled, until ctx is done.
func (q *ordered) watch(ctx context.Context) {
	for before := q.progress(); ; {
		select {
		case <-time.After(stallInterval):
		case <-ctx.Done():
			return
		}
		now := q.progress()
		if now.waiting && now == before && !q.hasLoss() {
			q.probe(ctx, now)
		}
		before = now
	}
}

// probe reads the counter of a stalled batch on another connection. That reveals a loss while the
// batch's reply waits for replicas, and records an outage before the process can be killed in it.
func (q *ordered) probe(ctx context.Context, at progress) {
	all := q.t.counters()
	asked := all
	if at.counter.Key != "" {
		asked = []state.Counter{at.counter}
	}
	switch readings, err := readCounters(ctx, q.t.reader, asked, readMode{}); {
	case ctx.Err() != nil:
	case err != nil && len(all) > 0:
		_ = q.t.evidence.Mark(all, state.Outage) // the journal's next flush retries the write, or fails the run
	case err == nil && at.counter.Key != "":
		// A lower number alone proves nothing here, since this connection may lead to an old primary.
		if r := readings[0]; r.record.Number > r.Number && r.setBack() {
			q.lose(at, at.second, r.gaps())
		}
	}
}

// ackedLines returns the lines that this run has stored, and possibly others.
func (q *ordered) ackedLines() (lines state.Set) {
	q.mu.Lock()
	defer q.mu.Unlock()
	if dropped := q.mu.acked.dropped; dropped.First > 0 {
		lines.Add(dropped.First, dropped.Last)
	}
	for _, r := range q.mu.acked.ranges {
		lines.Add(r.First, r.Last)
	}
	return lines
}

func (q *ordered) hasLoss() bool { return q.lossError() != nil }

// lossError returns the *submit.LossError of a proven loss, or nil.
func (q *ordered) lossError() error {
	q.mu.Lock()
	defer q.mu.Unlock()
	return q.mu.loss
}

// keyVanished reports whether a key that counts this run's jobs was found missing.
func (q *ordered) keyVanished() bool {
	var lost uint64
	for _, p := range q.senders() {
		lost += p.Stats().LanesLost
	}
	return lost > q.lostByCheck
}
