package target

import (
	"cmp"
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
func (s *sequence) KeyTTL() time.Duration { return lastingTTL }

// Timeout implements lanetrace.Tracer.
func (s *sequence) Timeout() time.Duration { return s.q.timeout }

// Sending implements lanetrace.Tracer.
func (s *sequence) Sending(b lanetrace.Batch) error {
	s.q.mu.Lock()
	if !slices.Contains(s.keys, b.Key) {
		s.keys = append(s.keys, b.Key)
	}
	s.q.mu.Unlock()

	if s.series == nil {
		return nil
	}
	if !b.Moved {
		s.q.mu.Lock()
		lines := s.unsent[:b.Jobs]
		s.unsent = s.unsent[b.Jobs:]
		s.q.mu.Unlock()
		s.series.Seal(lines)
	}
	return s.series.Sending(b.Key, b.Number-int64(b.Jobs))
}

// Acknowledged implements lanetrace.Tracer.
func (s *sequence) Acknowledged(b lanetrace.Batch) {
	before := b.Number - int64(b.Jobs)
	c := state.Counter{Target: s.q.t.name, Key: b.Key, Number: b.Number, Time: time.Now().Unix(), Lasting: true}
	if s.series != nil {
		for i := range b.Added {
			if _, failed := b.Failed[i]; !failed {
				s.series.Appended(i, i < len(b.Replies) && b.Replies[i] == lanetrace.Dropped)
			}
		}
	}

	s.q.mu.Lock()
	defer s.q.mu.Unlock()
	c.Recreatable = s.q.ids != nil && s.second && !s.q.mu.mixed
	acked := ackedBatch{counter: c, next: before + 1, last: before + int64(b.Added), first: before + 1, failed: b.Failed}
	if s.latest[s.second].Key != c.Key {
		s.rekeyed[s.second]++
	}
	acked.key = s.rekeyed[s.second]
	if acked.skipFailed() {
		s.settling.Add(1)
		s.batches = append(s.batches, acked)
	}
	s.latest[s.second] = c
}

// record stores the acknowledgment of a job, so that a loss detected later can be mapped to input
// lines.
func (s *sequence) record(line int64, second, appended bool) {
	s.q.mu.Lock()
	defer s.q.mu.Unlock()
	if appended {
		s.q.mu.appended++
	}

	b := &s.batches[0]
	s.logAckLocked(line, place{position: b.next, key: b.key, second: second})
	if s.q.t.evidence != nil {
		s.q.t.evidence.Add(b.counter, b.next, line)
	}
	b.next++
	if !b.skipFailed() {
		s.batches = s.batches[1:]
		s.settling.Done()
	}
}

// logAckLocked adds a line to s.acked, and keeps the logs of all sequences within maxAckRanges.
func (s *sequence) logAckLocked(line int64, p place) {
	mu, before := &s.q.mu, len(s.acked.ranges)
	s.acked.add(line, p)
	mu.ackRanges += len(s.acked.ranges) - before
	if mu.ackRanges <= maxAckRanges {
		return
	}

	mu.ackRanges = 0
	for _, each := range mu.sequences {
		each.acked.dropOlderHalf()
		mu.ackRanges += len(each.acked.ranges)
	}
}

// Lost implements lanetrace.Tracer.
func (s *sequence) Lost(key string, gaps []lanetrace.Gap) {
	s.settling.Wait()
	s.q.mu.Lock()
	at, second := s.progressLocked(), s.latest[true].Key == key
	s.q.mu.Unlock()
	s.lose(at, second, gaps)
}

// WantsCheck implements lanetrace.Tracer. With a journal, server.auditAtEnd reads the keys of all its runs instead.
func (s *sequence) WantsCheck() bool {
	s.q.mu.Lock()
	defer s.q.mu.Unlock()
	failsAnyway := s.q.mu.halted || s.lost || s.q.mu.unchecked != nil
	return s.q.t.evidence == nil && !failsAnyway
}

// Unchecked implements lanetrace.Tracer.
func (s *sequence) Unchecked(err error) {
	if s.WantsCheck() && !errors.Is(err, context.Canceled) { // an interruption is no evidence about the server
		s.q.mu.Lock()
		defer s.q.mu.Unlock()
		s.q.mu.unchecked = err
	}
}

// progress is the state of the sender that has the pending jobs of a sequence.
type progress struct {
	sequence *sequence
	waiting  bool // jobs are pending, and all acknowledged ones are settled
	second   bool
	counter  state.Counter // zero before the first acknowledgment
}

// progress returns that of each sequence, oldest first.
func (q *ordered) progress() (all []progress) {
	q.mu.Lock()
	defer q.mu.Unlock()
	for _, s := range q.mu.sequences {
		all = append(all, s.progressLocked())
	}
	return all
}

func (s *sequence) progressLocked() progress {
	return progress{s, s.pending > 0 && len(s.batches) == 0, s.second, s.latest[s.second]}
}

// lose records and reports the loss of the jobs in gaps of the key of the first or the second
// sender. It does nothing if a loss of s is already known, or if s is no longer at the given state.
func (s *sequence) lose(at progress, second bool, gaps []lanetrace.Gap) {
	q := s.q
	q.reporting.Lock()
	defer q.reporting.Unlock()

	var loss *submit.LossError
	q.mu.Lock()
	if !s.lost && s.progressLocked() == at {
		s.lost = true
		loss = &submit.LossError{Target: q.t.name, Lines: s.acked.doubtful(second, gaps)}
		all := *loss
		if q.mu.loss != nil {
			all.Lines = all.Lines.Union(q.mu.loss.Lines)
		}
		q.mu.loss = &all
	}
	q.mu.Unlock()

	if loss != nil && q.onLoss != nil {
		q.onLoss(loss)
	}
}

// maxProbed is the most stalled sequences that are probed at a time. The check at the end covers them all.
const maxProbed = 16

// watch probes the server while a batch is stalled, until ctx is done.
func (q *ordered) watch(ctx context.Context) {
	for before := q.progress(); ; {
		select {
		case <-time.After(stallInterval):
		case <-ctx.Done():
			return
		}

		now := q.progress()
		var stalled []progress
		for i, at := range before {
			if at.waiting && at == now[i] && len(stalled) < maxProbed {
				stalled = append(stalled, at)
			}
		}
		if len(stalled) > 0 && !q.hasLoss() {
			q.probe(ctx, stalled)
		}
		before = now
	}
}

// probe reads the counters of stalled batches on another connection. That reveals a loss while a
// batch's reply waits for replicas, and records an outage before the process can be killed in it.
func (q *ordered) probe(ctx context.Context, stalled []progress) {
	stalled = slices.DeleteFunc(stalled, func(at progress) bool { return at.counter.Key == "" })
	all := q.t.counters()
	var asked []state.Counter
	for _, at := range stalled {
		asked = append(asked, at.counter)
	}
	if asked == nil {
		asked = all[max(0, len(all)-maxProbed):]
	}

	switch readings, err := readCounters(ctx, q.t.reader, asked, readMode{}); {
	case ctx.Err() != nil:
	case err != nil && len(all) > 0:
		_ = q.t.evidence.Mark(all, state.Outage) // the journal's next flush retries the write, or fails the run
	case err == nil:
		for i, at := range stalled {
			// A lower number alone proves nothing here, since this connection may lead to an old primary.
			if r := readings[i]; r.record.Number > r.Number && r.setBack() {
				at.sequence.lose(at, at.second, r.gaps())
			}
		}
	}
}

// ackedLines returns the lines that this run has stored, and possibly others.
func (q *ordered) ackedLines() (lines state.Set) {
	q.mu.Lock()
	defer q.mu.Unlock()
	var ranges []state.Range
	for _, s := range q.mu.sequences {
		if s.acked.dropped.First > 0 {
			ranges = append(ranges, s.acked.dropped)
		}
		for _, r := range s.acked.ranges {
			ranges = append(ranges, r.Range)
		}
	}

	slices.SortFunc(ranges, func(a, b state.Range) int { return cmp.Compare(a.First, b.First) })
	for _, r := range ranges {
		lines.Add(r.First, r.Last)
	}
	return lines
}

func (q *ordered) hasLoss() bool {
	q.mu.Lock()
	defer q.mu.Unlock()
	return q.mu.loss != nil
}

// keyVanished reports whether a key that counts this run's jobs was found missing.
func (q *ordered) keyVanished() bool {
	var lost uint64
	for _, p := range q.senders() {
		lost += p.Stats().LanesLost
	}
	return lost > q.lostByCheck
}
