package submit

import (
	"io"

	"github.com/fdengine/fullduplex/jobs/internal/records"
)

// lineKind is what a record of the input is to a run.
type lineKind uint8

const (
	ignoredLine lineKind = iota // blank, or before Options.FromLine
	corruptLine
	jobLine
)

// inputLine is a record and its meaning. Its slices are valid until the next one is read.
type inputLine struct {
	kind   lineKind
	record records.Record
	job    Job   // of a jobLine
	err    error // of a corruptLine
}

// reader decides which records are jobs. A run and every later pass over its input read through it, so
// that they agree on each line.
type reader struct {
	*source
	parser *parser
}

func newReader(in io.Reader, o Options, checksum bool) reader {
	return reader{newSource(in, o, checksum), newParser(o)}
}

// read fills e from the next record, or returns the error that ends the input.
func (r reader) read(e *inputLine) (err error) {
	e.kind = ignoredLine
	e.record, err = r.next()
	skipped := e.record.Number < r.o.FromLine
	needless := skipped && r.parser.format != FormatAuto // otherwise a skipped line may decide the format
	if err != nil || needless {
		return err
	}
	var filled bool
	e.job, filled, e.err = r.parser.record(e.record)
	switch {
	case skipped || !filled:
	case e.err != nil:
		e.kind = corruptLine
	default:
		e.kind = jobLine
	}
	return nil
}
