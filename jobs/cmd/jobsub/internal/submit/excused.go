package submit

import (
	"github.com/fdengine/fullduplex/jobs/cmd/jobsub/internal/records"
	"github.com/fdengine/fullduplex/jobs/cmd/jobsub/internal/state"
)

// This file keeps out the rows that the user has excused while other rules judged them. Such a row may be no
// data, or may since have been sent from a separate file. It becomes a job only through an option that it needs,
// and the state records neither the reason nor the options.

// staysExcused reports whether e, which today's rules accept, stays corrupt.
func (r reader) staysExcused(e *inputLine) bool {
	row := &e.record
	if !r.otherRules || !r.excused(row.Number) || r.wasSent(row.Number) || r.o.Input.Allow.Has(records.AsIs) {
		return false
	}

	used := row.Used
	if !r.o.Input.NewEncoding {
		used &^= records.Encoding
	}
	needsOption := used != 0 || row.Size > defaultMaxLine || r.mistakes.check(&e.job, 0) != nil
	return !needsOption
}

// excusedByOtherRules reports whether an earlier release has begun the load of a table, and rows were excused.
func (o *Options) excusedByOtherRules() bool {
	return o.Past != nil && o.Past.Told.Count() > 0 && o.Past.Origin.Version == 0 && o.Format.IsTable()
}

// encodingEvidence collects what the rows that need --encoding show about the options of earlier runs.
type encodingEvidence struct {
	had    bool // one was sent without being excused first
	lacked bool // one is left out, and nothing else can have made it corrupt
}

func (e *encodingEvidence) add(row *records.Record, past *state.Past) {
	sent := past.Acked.Has(row.Number) || past.Doubt(row.Number)
	e.had = e.had || sent && row.Used.Has(records.Encoding) && !past.Told.Has(row.Number)
	e.lacked = e.lacked || !sent && row.Plain && row.Doubt == nil
}
