package state

import (
	"slices"
	"sync"
	"sync/atomic"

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
		counters []Counter // in the order of their first use
		receipts []receipt // not yet written
		ahead    []Counter // see Ahead
		open     map[string]*openReceipt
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
	if o != nil && o.next != position {
		e.sealLocked()
		o = nil
	}
	if o == nil {
		o = &openReceipt{first: position}
		e.mu.open[c.Key] = o
		e.mu.counters = setCounter(e.mu.counters, c)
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
		e.mu.counters = setCounter(e.mu.counters, c)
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
	for i, c := range e.mu.counters {
		if o := e.mu.open[c.Key]; o != nil {
			e.mu.counters[i] = o.counter
			e.mu.receipts = append(e.mu.receipts, receipt{o.counter, o.first, packLines(o.lines)})
		}
	}
	clear(e.mu.open)
}

// take removes and returns the receipts that are not yet written.
func (e *Evidence) take() (receipts []receipt) {
	e.mu.Lock()
	defer e.mu.Unlock()
	e.sealLocked()
	receipts, e.mu.receipts = e.mu.receipts, nil
	return receipts
}

// Counters returns the counters that all runs have used on a target, oldest first.
func (e *Evidence) Counters(target string) []Counter {
	e.mu.Lock()
	defer e.mu.Unlock()
	e.sealLocked()
	return slices.DeleteFunc(slices.Clone(e.mu.counters), func(c Counter) bool { return c.Target != target })
}

// Mark durably sets the status of counters, except for those that have a later status or have changed
// since Counters returned them.
func (e *Evidence) Mark(counters []Counter, s Status) error {
	e.mu.Lock()
	e.sealLocked()
	for i := range e.mu.counters {
		if c := &e.mu.counters[i]; c.Status.precedes(s) && slices.Contains(counters, *c) {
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

// LinesAfter returns the lines that were acknowledged after a position of the counter at key, and
// whose loss is not yet recorded. It reads the whole file.
func (e *Evidence) LinesAfter(key string, position int64) (lines Set, err error) {
	if err := e.j.write(record{}); err != nil {
		return lines, err
	}
	for r, err := range e.j.records() {
		var found []Range
		for _, x := range r.receipts {
			if err == nil && x.Key == key {
				found, err = x.linesAfter(found, position)
				err = e.j.damaged(err)
			}
		}
		if err != nil {
			return Set{}, err
		}
		for _, x := range found {
			lines.Add(x.First, x.Last)
		}
		for _, x := range slices.Backward(r.lost.r) {
			lines.RemoveRange(x.First, x.Last)
		}
	}
	return lines, nil
}
