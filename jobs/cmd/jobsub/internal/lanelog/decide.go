package lanelog

import (
	"slices"

	"github.com/fdengine/fullduplex/internal/lanetrace"
)

// Verdict is what became of a job in doubt. The zero value is the cautious one.
type Verdict uint8

const (
	Unknown Verdict = iota
	Appended
	NotAppended // and it never will be, so sending it again adds no second copy
	Dropped     // the target already had its id
)

// Decide returns the verdict for each of jobs. lanes has the records of their lanes by key, as a
// primary returned them while it closed those lanes. It lacks the lanes that are gone or unreadable.
func Decide(jobs []Job, lanes map[string]lanetrace.Record) []Verdict {
	lastBatches, lastDrops := map[string][]bool{}, map[string][]bool{}
	for key, lane := range lanes {
		lastBatches[key], lastDrops[key] = lane.Appended(), lane.Dropped()
	}
	verdicts := make([]Verdict, len(jobs))
	for i, j := range jobs {
		lane, found := lanes[j.Key]
		lastBatch, lastDropped := lastBatches[j.Key], lastDrops[j.Key]
		inGap := slices.ContainsFunc(lane.Gaps, func(g lanetrace.Gap) bool { return g.From < j.Position && j.Position <= g.To })
		switch {
		case j.Key == "" || j.Excluded:
			verdicts[i] = NotAppended
		case !found || inGap:
			verdicts[i] = Unknown
		case j.Position > lane.Number:
			verdicts[i] = NotAppended
		case j.Position <= lane.Previous && j.Dropped:
			verdicts[i] = Dropped
		case j.Position <= lane.Previous: // the journal holds all refusals and drops before the last batch
			verdicts[i] = Appended
		case j.Position <= lane.Start: // its batch did not run here, and the journal does not say why
			verdicts[i] = Unknown
		case lastBatch == nil:
			verdicts[i] = Unknown
		case lastDropped != nil && lastDropped[j.Position-lane.Start-1]:
			verdicts[i] = Dropped
		case lastBatch[j.Position-lane.Start-1]:
			verdicts[i] = Appended
		default:
			verdicts[i] = NotAppended
		}
		if (verdicts[i] == Appended || verdicts[i] == Dropped) && j.ReusesID {
			verdicts[i] = Unknown
		}
	}
	return verdicts
}
