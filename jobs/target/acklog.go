package target

import (
	"slices"

	"github.com/fdengine/fullduplex/jobs/state"
)

// maxAckRanges bounds an ackLog to about 6 MiB. It always keeps the newest half of that many ranges.
const maxAckRanges = 1 << 18

// ackLog holds the lines of one server's acknowledged jobs, in the order in which it stored them.
// That is the order of the input. The zero value is empty.
type ackLog struct {
	ranges  []ackRange
	dropped state.Range // spans the ranges that were dropped for room; zero if none was
}

// ackRange is consecutive lines of one kind.
type ackRange struct {
	state.Range
	withID bool
}

func (l *ackLog) add(line int64, withID bool) {
	n := len(l.ranges)
	if n > 0 && l.ranges[n-1].Last == line-1 && l.ranges[n-1].withID == withID {
		l.ranges[n-1].Last = line
		return
	}
	if n == maxAckRanges {
		if l.dropped.First == 0 {
			l.dropped.First = l.ranges[0].First
		}
		l.dropped.Last = l.ranges[n/2-1].Last
		l.ranges = slices.Delete(l.ranges, 0, n/2)
	}
	l.ranges = append(l.ranges, ackRange{state.Range{First: line, Last: line}, withID})
}

// doubtful returns the lines that a loss puts in doubt. Of the jobs of one kind, the newest since are
// safe and the lost before those are missing. A failover loses a suffix of all writes, so jobs of the
// other kind are in doubt back to the last surviving job of this kind.
func (l *ackLog) doubtful(withID bool, lost, since int64) (lines state.Set) {
	var found []state.Range // newest first
	reached := false        // the last surviving job
	for _, r := range slices.Backward(l.ranges) {
		if r.withID == withID {
			safe := min(since, r.Last-r.First+1)
			since, r.Last = since-safe, r.Last-safe
			n := r.Last - r.First + 1
			if reached = n > lost; reached {
				r.First = r.Last - lost + 1
			}
			lost -= n
		}
		if found = append(found, r.Range); reached {
			break
		}
	}
	if !reached && l.dropped.First > 0 {
		found = append(found, l.dropped)
	}
	for _, r := range slices.Backward(found) {
		lines.Add(r.First, r.Last)
	}
	return lines
}
