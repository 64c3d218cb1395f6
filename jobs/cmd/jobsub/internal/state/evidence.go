package state

import (
	"slices"
	"sync"
	"sync/atomic"

	"github.com/fdengine/fullduplex/internal/lanetrace"
	"github.com/fdengine/fullduplex/jobs/cmd/jobsub/internal/lanelog"
)

// Evidence is the part of a Journal that records counters and proven losses. Unlike the Journal it
// is safe for concurrent use. Journal.Flush writes it too.
type Evidence struct {
	j     *Journal
	lanes *lanelog.Log
	// Unfinished is set by the run before it shuts its target down, if a later run has jobs to send.
	Unfinished atomic.Bool

	mu struct { // taken after Journal.file
		sync.Mutex
		counters counterList
		receipts []receipt   // not yet written
		lanes    []string    // likewise; see syncLane
		queues   []QueueMark // likewise
		takes    int64       // the calls of take
		ahead    []Counter   // see Ahead
		open     map[string]*openReceipt
		opened   []*openReceipt // the values of open, oldest first
		newest   []*NewestLog
	}
}

// openReceipt collects the lines of a receipt.
type openReceipt struct {
	counter     Counter
	first, next int64 // positions
	lines       Set
}

// Evidence returns the journal's record of counters.
func (j *Journal) Evidence() *Evidence { return &j.evidence }

// Add records that line was acknowledged at a position of c. Lines and positions must ascend. Call
// it before Journal.Acked, so that no line is skipped without evidence.
func (e *Evidence) Add(c Counter, position, line int64) {
	e.mu.Lock()
	defer e.mu.Unlock()
	o := e.mu.open[c.Key]
	if o == nil {
		o = &openReceipt{first: position}
		e.mu.open[c.Key], e.mu.opened = o, append(e.mu.opened, o)
		e.mu.counters.set(c)
	} else if o.next != position {
		e.queueLocked(o)
		*o = openReceipt{first: position}
	}
	o.counter, o.next = c, position+1
	o.lines.Add(line, line)
}

// AddAll records that all of lines are at risk if the key of c falls below c.Number, or vanishes.
func (e *Evidence) AddAll(c Counter, lines Set) {
	e.mu.Lock()
	defer e.mu.Unlock()
	e.addAllLocked(c, lines)
}

func (e *Evidence) addAllLocked(c Counter, lines Set) {
	e.sealLocked()
	if lines.Count() > 0 {
		e.mu.counters.set(c)
		e.mu.receipts = append(e.mu.receipts, receipt{c, c.Number, packLines(lines)})
	}
}

// Ahead notes that the key of c was found at number, so it also counts jobs that are in doubt.
func (e *Evidence) Ahead(c Counter, number int64) {
	e.mu.Lock()
	defer e.mu.Unlock()
	c.Number, c.Status = number, Checked
	e.mu.ahead = append(e.mu.ahead, c)
}

// Landed records lines in doubt whose jobs were found in a target. Their positions are unknown, so
// they depend on each counter that is [Evidence.Ahead]. Call it before Journal.Acked.
func (e *Evidence) Landed(lines Set) {
	e.mu.Lock()
	defer e.mu.Unlock()
	for _, c := range e.mu.ahead {
		e.addAllLocked(c, lines)
	}
}

// sealLocked queues the open receipts for writing, and brings the counters up to date.
func (e *Evidence) sealLocked() {
	for _, o := range e.mu.opened {
		e.queueLocked(o)
		delete(e.mu.open, o.counter.Key)
	}
	e.mu.opened = nil
}

func (e *Evidence) queueLocked(o *openReceipt) {
	e.mu.counters.set(o.counter)
	e.mu.receipts = append(e.mu.receipts, receipt{o.counter, o.first, packLines(o.lines)})
}

// take moves what is not yet written to r, and returns the number of this call.
func (e *Evidence) take(r *record) int64 {
	e.mu.Lock()
	defer e.mu.Unlock()
	e.sealLocked()
	r.receipts, e.mu.receipts = append(r.receipts, e.mu.receipts...), nil
	r.lanes, e.mu.lanes = append(r.lanes, e.mu.lanes...), nil
	r.queues, e.mu.queues = append(r.queues, e.mu.queues...), nil
	e.mu.takes++
	return e.mu.takes
}

// Counters returns the counters that all runs have used on a target, oldest first.
func (e *Evidence) Counters(target string) []Counter {
	e.mu.Lock()
	defer e.mu.Unlock()
	e.sealLocked()
	return slices.DeleteFunc(slices.Clone(e.mu.counters.all), func(c Counter) bool { return c.Target != target })
}

// Mark durably sets the status of counters, except for those that have a later status or have changed
// since Counters returned them.
func (e *Evidence) Mark(counters []Counter, s Status) error {
	e.mu.Lock()
	e.sealLocked()
	for _, given := range counters {
		if c := e.mu.counters.find(given.Key); c != nil && *c == given && c.Status.precedes(s) {
			c.Status = s
			e.mu.receipts = append(e.mu.receipts, receipt{Counter: *c})
		}
	}
	e.mu.Unlock()
	return e.j.write(record{})
}

// Revoke durably marks lines as lost. No acknowledgment that this run records later undoes that.
func (e *Evidence) Revoke(lines Set) error {
	e.j.file.Lock()
	e.j.file.revoked = e.j.file.revoked.Union(lines)
	e.j.file.Unlock()
	return e.j.write(record{lost: lines})
}

// Hold durably marks acknowledged lines whose loss is about to be recorded; see Past.Held.
func (e *Evidence) Hold(lines Set) error { return e.j.write(record{held: lines}) }

// Disown durably marks lines in doubt as Past.Ambiguous, since the signs of the other load may not last.
func (e *Evidence) Disown(lines Set) error { return e.j.write(record{ambiguous: lines}) }

// NoEnd is a position above all others, to which a line number can still be added.
const NoEnd = 1 << 62

// LinesAfter returns the lines that were acknowledged after a position of the counter at key, and
// whose loss is not yet recorded. It reads the whole file.
func (e *Evidence) LinesAfter(key string, position int64) (Set, error) {
	lines, _, err := e.LinesIn(map[string][]lanetrace.Gap{key: {{From: position, To: NoEnd}}})
	return lines, err
}

// LinesIn is like LinesAfter for the gaps of several counters, by key. It also returns the keys that have
// one of those lines. It reads the file once, unless there is no gap.
func (e *Evidence) LinesIn(gaps map[string][]lanetrace.Gap) (lines Set, keys map[string]bool, _ error) {
	if len(gaps) == 0 {
		return lines, nil, nil
	}
	if err := e.j.write(record{}); err != nil {
		return lines, nil, err
	}

	found := map[string][]Range{}
	for r, err := range e.j.records() {
		if err != nil {
			return Set{}, nil, err
		}
		for _, x := range r.receipts {
			known := len(found[x.Key])
			for _, g := range gaps[x.Key] {
				if found[x.Key], err = x.linesIn(found[x.Key], g); err != nil {
					return Set{}, nil, e.j.damaged(err)
				}
			}
			for _, added := range found[x.Key][known:] {
				lines.Add(added.First, added.Last)
			}
		}
		for _, x := range slices.Backward(r.lost.r) {
			lines.RemoveRange(x.First, x.Last)
		}
	}

	keys = map[string]bool{}
	for key, ranges := range found {
		keys[key] = slices.ContainsFunc(ranges, lines.overlaps)
	}
	return lines, keys, nil
}
