package state

import (
	"bufio"
	"fmt"
	"io"
	"math"
	"slices"
	"sync"
)

// Evidence is the part of a Journal that records counters and proven losses. Unlike the Journal it
// is safe for concurrent use. Journal.Flush writes it too.
type Evidence struct {
	j  *Journal
	mu struct { // taken after Journal.file
		sync.Mutex
		counters []Counter // in the order of their first acknowledgment
		receipts []receipt // not yet written
		open     map[string]*openReceipt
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

// Mark durably sets the status of counters, except for those that are Checked or have changed
// since Counters returned them.
func (e *Evidence) Mark(counters []Counter, s Status) error {
	e.mu.Lock()
	e.sealLocked()
	for i := range e.mu.counters {
		if c := &e.mu.counters[i]; c.Status < s && slices.Contains(counters, *c) {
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

// LinesAfter returns the lines that were acknowledged after a position of the counter at key, and
// whose loss is not yet recorded. It reads the whole file.
func (e *Evidence) LinesAfter(key string, position int64) (lines Set, err error) {
	if err := e.j.write(record{}); err != nil {
		return lines, err
	}
	e.j.file.Lock()
	in := bufio.NewScanner(io.NewSectionReader(e.j.f, 0, e.j.file.size))
	e.j.file.Unlock()
	in.Buffer(nil, math.MaxInt)
	for in.Scan(); in.Scan(); { // the first line is the header
		r, err := decodeRecord(in.Text())
		var found []Range
		for _, x := range r.receipts {
			if err == nil && x.Key == key {
				found, err = x.linesAfter(found, position)
			}
		}
		if err != nil {
			return Set{}, fmt.Errorf("%s is damaged: %w", e.j.path, err)
		}
		for _, x := range found {
			lines.Add(x.First, x.Last)
		}
		for _, x := range slices.Backward(r.lost.r) {
			lines.RemoveRange(x.First, x.Last)
		}
	}
	return lines, in.Err()
}
