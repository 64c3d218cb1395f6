package submit

import "github.com/fdengine/fullduplex/jobs/cmd/jobsub/internal/records"

// excusedRows keeps out the rows that the user has excused while other rules judged them. Such a row may be no
// data, or may since have been sent from a separate file. It becomes a job only through an option that it needs,
// and the state records neither the reason nor the options.
type excusedRows struct {
	hadEncoding bool // an earlier run has sent a row that needs --encoding, without excusing it first
}

// staysExcused reports whether e, which today's rules accept, stays corrupt. Call it for each such record.
func (r reader) staysExcused(e *inputLine) bool {
	if r.earlier == nil {
		return false
	}

	row := &e.record
	excused, sent := r.excused(row.Number), r.wasSent(row.Number)
	if sent && !excused && row.Used.Has(records.Encoding) {
		r.earlier.hadEncoding = true
	}
	if sent || !excused || r.o.Input.Allow.Has(records.AsIs) {
		return false
	}

	used := row.Used
	if r.earlier.hadEncoding {
		used &^= records.Encoding
	}
	needsOption := used != 0 || row.Size > defaultMaxLine || r.mistakes.check(&e.job, 0) != nil
	return !needsOption
}

// newExcusedRows returns nil unless an earlier release has begun the load of a table.
func newExcusedRows(o Options) *excusedRows {
	if o.Past == nil || o.Past.Told.Count() == 0 || o.Past.Origin.Version > 0 || !o.Format.IsTable() {
		return nil
	}
	return new(excusedRows)
}
