package target

import (
	"slices"

	"github.com/fdengine/fullduplex/internal/lanetrace"
	"github.com/fdengine/fullduplex/jobs/cmd/jobsub/internal/state"
)

// maxAckRanges limits an ackLog, and all those of a target together, to about 8 MiB. At this many ranges each
// drops its older half.
const maxAckRanges = 1 << 18

// ackLog records the input lines of the jobs that one server has acknowledged. The lines are in the
// order in which the server stored the jobs, which is also the input order. The zero value is an
// empty log.
type ackLog struct {
	ranges  []ackRange
	dropped state.Range // covers all ranges dropped because the log was full; zero if none
}

// ackRange is a run of consecutive lines at consecutive positions of one key.
type ackRange struct {
	state.Range
	place // of the first line
}

// place is where a job was counted.
type place struct {
	position int64
	key      int32 // how often the job's sender had changed its key
	second   bool  // the job had the second sender; see ordered
}

// lineAt returns the line at a position, which may lie outside r.
func (r ackRange) lineAt(position int64) int64 { return r.First + position - r.position }

// precedes reports whether line, counted at p, continues r.
func (r ackRange) precedes(line int64, p place) bool {
	return r.second == p.second && r.key == p.key && r.Last == line-1 && r.lineAt(p.position) == line
}

func (l *ackLog) add(line int64, p place) {
	n := len(l.ranges)
	if n > 0 && l.ranges[n-1].precedes(line, p) {
		l.ranges[n-1].Last = line
		return
	}
	if n == maxAckRanges {
		l.dropOlderHalf()
	}
	l.ranges = append(l.ranges, ackRange{state.Range{First: line, Last: line}, p})
}

func (l *ackLog) dropOlderHalf() {
	half := len(l.ranges) / 2
	if half == 0 {
		return
	}

	if l.dropped.First == 0 {
		l.dropped.First = l.ranges[0].First
	}
	l.dropped.Last = l.ranges[half-1].Last
	l.ranges = slices.Clone(l.ranges[half:])
}

// doubtful returns the lines whose jobs may be missing after the server lost data. second selects the
// sender that detected the loss, and gaps are the missing positions of its latest key, ascending.
//
// A failover loses a suffix of all writes, so jobs of the other sender are in doubt back to the last
// job of the selected one before the first gap.
func (l *ackLog) doubtful(second bool, gaps []lanetrace.Gap) (lines state.Set) {
	var found []state.Range // newest first
	reached := false        // the scan has reached that job
	key := int32(-1)
	for _, r := range slices.Backward(l.ranges) {
		if r.second != second {
			found = append(found, r.Range)
			continue
		}
		key = max(key, r.key)
		for _, g := range slices.Backward(gaps) {
			lost := state.Range{First: max(r.First, r.lineAt(g.From+1)), Last: min(r.Last, r.lineAt(g.To))}
			if r.key == key && lost.First <= lost.Last {
				found = append(found, lost)
			}
		}
		reached = r.key < key || r.position <= gaps[0].From
		if reached {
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
