package submit

import (
	"bufio"
	"errors"
	"fmt"
	"io"

	"github.com/cespare/xxhash/v2"

	"github.com/fdengine/fullduplex/jobs/internal/records"
	"github.com/fdengine/fullduplex/jobs/internal/rowtemplate"
)

// Input configures how records become jobs.
type Input struct {
	Table      Table // for FormatCSV and FormatTSV
	Raw        bool  // each JSON value is a payload instead of a job object
	Scheduling bool  // the target supports Job.Schedule; otherwise a job that has one is corrupt
	KeepCR     bool  // a lone CR never ends a line, even in an input without LF
}

// Table configures FormatCSV and FormatTSV.
type Table struct {
	Delimiter   byte   // default: detected among comma, semicolon, tab and |
	HeaderLine  int64  // line of the column names, from 1; default: detected
	IDColumn    string // column that supplies the id of each job; default none
	QueueColumn string // column that supplies the queue of each job; default none
	Windows1252 bool   // the text is Windows-1252 instead of UTF-8

	Payload *rowtemplate.Template // builds each payload; default: an object of the row's strings
}

// source splits an input of any format into numbered records: lines, rows or array elements.
type source struct {
	o       Options
	in      io.Reader
	lines   *lines         // reader for the line formats
	records records.Reader // reader for CSV, TSV and JSON; opened by the first call of next
	n       int64          // number of the last record
	sum     uint64         // checksum of the input through record n
	noSum   bool           // sum is not needed
	notices []string
}

// newSource returns a source without reading from in. Its checksum is valid only
// if checksum is true.
func newSource(in io.Reader, o Options, checksum bool) *source {
	s := &source{o: o, in: in, noSum: !checksum}
	if o.Format <= FormatAuto {
		if !o.Input.KeepCR {
			in = newCRLines(in, o.MaxLine)
		}
		s.lines = newLines(in, o.MaxLine)
		if checksum {
			s.lines.sum = xxhash.New()
		}
	}
	return s
}

// next returns a record, or the error that ends the input. An error leaves the record count and the
// checksum unchanged, so a run on a truncated file can be resumed with a complete copy.
func (s *source) next() (r records.Record, err error) {
	if s.lines != nil {
		if r.Data, r.Number, err = s.lines.next(); errors.Is(err, ErrLineTooLong) {
			r.Err, err = err, nil
		}
		if s.lines.sum != nil {
			r.Sum = s.lines.sum.Sum64()
		}
	} else if err = s.open(); err == nil {
		r, err = s.records.Next()
	}
	if err == nil {
		s.n, s.sum = r.Number, r.Sum
	}
	return r, err
}

func (s *source) open() (err error) {
	if s.records != nil {
		return nil
	}
	in := bufio.NewReader(s.in)
	head, err := in.Peek(6)
	if err != nil && err != io.EOF {
		return fmt.Errorf("%w: %w", ErrNoJobs, err)
	}
	if err := checkFormat(head, false, FormatLines); err != nil {
		return err
	}
	for range 2 { // some tools add a BOM to a file that has one
		(&lines{r: in}).dropBOM()
	}
	if s.o.Format == FormatJSON {
		s.records = records.NewJSON(in, s.o.MaxLine)
		return nil
	}
	t, resumed := s.o.Input.Table, s.o.Past != nil && !s.o.Past.Fresh
	var payload records.Binder
	if t.Payload != nil {
		payload = t.Payload.Bind
	}
	s.records, err = records.NewTable(in, records.TableOptions{
		Delimiter: t.Delimiter, PreferTab: s.o.Format == FormatTSV, HeaderLine: t.HeaderLine,
		IDColumn: t.IDColumn, QueueColumn: t.QueueColumn, Windows1252: t.Windows1252, Payload: payload,
		FromLine: s.o.FromLine, Resumable: s.o.Journal != nil || resumed,
		NoSum: s.noSum, Limit: s.o.MaxLine, Notice: s.notice,
	})
	if err != nil && err != io.EOF {
		return fmt.Errorf("%w: %w", ErrNoJobs, err)
	}
	return err
}

func (s *source) notice(text string) { s.notices = append(s.notices, text) }

// buffered reports whether next is unlikely to wait for input.
func (s *source) buffered() bool {
	if s.lines != nil {
		return s.lines.buffered()
	}
	return s.records != nil && s.records.Buffered()
}
