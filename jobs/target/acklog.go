package target

import (
	"slices"

	"github.com/fdengine/fullduplex/jobs/state"
)

// maxAckRanges limits an ackLog to about 6 MiB. A log that reaches this many ranges drops the older
// half.
const maxAckRanges = 1 << 18

// ackLog records the input lines of the jobs that one server has acknowledged. The lines are in the
// order in which the server stored the jobs, which is also the input order. The zero value is an
// empty log.
type ackLog struct {
	ranges  []ackRange
	dropped state.Range // covers all ranges dropped because the log was full; zero if none
}

// ackRange is a run of consecutive lines whose jobs had the same sender; see ordered.
type ackRange struct {
	state.Range
	second bool
}

func (l *ackLog) add(line int64, second bool) {
	n := len(l.ranges)
	if n > 0 && l.ranges[n-1].Last == line-1 && l.ranges[n-1].second == second {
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
	l.ranges = append(l.ranges, ackRange{state.Range{First: line, Last: line}, second})
}

// doubtful returns the lines whose jobs may be missing after the server lost data. second selects
// the kind of job for which the loss was detected: those of the second sender or the first. The lost argument
// counts the missing jobs, which are the newest of that kind.
//
// A failover loses a suffix of all writes, so jobs of the other kind are in doubt back to the last
// surviving job of the selected kind.
func (l *ackLog) doubtful(second bool, lost int64) (lines state.Set) {
	var found []state.Range // newest first
	reached := false        // the scan has reached the last surviving job
	for _, r := range slices.Backward(l.ranges) {
		if r.second == second {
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
