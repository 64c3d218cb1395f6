package submit

import (
	"bufio"
	"bytes"
	"errors"
	"fmt"
	"io"

	"github.com/cespare/xxhash/v2"

	"github.com/fdengine/fullduplex/jobs/cmd/jobsub/internal/records"
	"github.com/fdengine/fullduplex/jobs/cmd/jobsub/internal/rowtemplate"
)

// Input configures how records become jobs.
type Input struct {
	Table      Table // for FormatCSV and FormatTSV
	Raw        bool  // each JSON value is a payload instead of a job object
	Scheduling bool  // the target supports Job.Schedule; otherwise a job that has one is corrupt
	DigestIDs  bool  // a generated id ends with a digest of the job's data
	OneQueue   bool  // the target drops Job.Queue, so a second name in the input is a mistake
	NamedQueue bool  // the user has chosen Options.Queue, so with OneQueue that is the first name
	Set        bool  // the target is a set of queues, so an empty or invalid name is a mistake
	AnyQueue   bool  // that target has no queue=, so NULL in a table would make a queue, and is a mistake
	Doubles    bool  // the workers round large integers, so such an integer is a mistake
	File       bool  // the input is a regular file, so reading ahead delays no job
	KeepCR     bool  // a lone CR never ends a line, even in an input without LF
	// Allow has the probable mistakes that are jobs, such as a row of totals. The others are corrupt.
	Allow records.Remedy
	// Grown, if not nil, reports whether the input has grown since it was opened. If so, a last line
	// without a line end is no record, and stops the run with ErrHalfLine.
	Grown func() bool
	// Redetect makes a resumed run detect a table's header as a new run does. By default a resumed
	// run accepts ids as column names, as releases before 0.8.0 did. Set Redetect if
	// Options.CheckInput fails without it.
	Redetect bool
	Header   records.HeaderOptions // how a table's header is chosen and shown; for cmd/jobsub

	NewEncoding bool // earlier runs have excused rows for lack of Table.Windows1252, so that option sends them

	// legacyText reads a table as releases up to 0.16.0 did: a quoted CR becomes LF, and Table.Windows1252
	// applies in spite of a byte order mark.
	legacyText bool
}

// Table configures FormatCSV and FormatTSV.
type Table struct {
	Delimiter   byte   // default: detected among comma, semicolon, tab and |
	HeaderLine  int64  // line of the column names, from 1; default: detected
	Columns     string // comma-separated names for a table without a header; excludes HeaderLine
	IDColumn    string // column that supplies the id of each job; default none
	QueueColumn string // column that supplies the queue of each job; default none
	DueColumn   string // column that supplies Schedule.Due, unless its cell is empty; default none
	Windows1252 bool   // the text is Windows-1252 instead of UTF-8, unless it has a byte order mark

	Payload *rowtemplate.Template // builds each payload; default: an object of the row's strings
}

// columns returns the names in t.Columns, or nil if there are none.
func (t Table) columns() ([]string, error) {
	switch {
	case t.Columns == "":
		return nil, nil
	case t.HeaderLine != 0:
		return nil, errors.New("want no HeaderLine with Columns")
	}
	return records.SplitColumns(t.Columns)
}

// source splits an input of any format into numbered records: lines, rows or array elements.
type source struct {
	o       Options
	in      io.Reader
	head    []byte         // start of the input; the first call of next sets head and one reader below
	lines   *lines         // reader for the line formats
	records records.Reader // reader for CSV, TSV and JSON
	n       int64          // number of the last record
	sum     uint64         // checksum of the input through record n
	noSum   bool           // sum is not needed
	empty   int64          // rows of empty cells so far
	notices []string
}

// newSource returns a source without reading from in. Its checksum is valid only
// if checksum is true.
func newSource(in io.Reader, o Options, checksum bool) *source {
	return &source{o: o, in: in, noSum: !checksum}
}

// next returns a record, or the error that ends the input. An error leaves the record count and the
// checksum unchanged, so a run on a truncated file can be resumed with a complete copy.
func (s *source) next() (r records.Record, err error) {
	if s.lines == nil && s.records == nil {
		if err := s.open(); err != nil {
			return r, err
		}
	}
	if s.lines != nil {
		if r.Data, r.Number, err = s.lines.next(); errors.Is(err, ErrLineTooLong) {
			r.Err, err = err, nil
		}
		if s.lines.sum != nil {
			r.Sum = s.lines.sum.Sum64()
		}
	} else {
		r, err = s.records.Next()
	}
	if err == nil {
		s.n, s.sum = r.Number, r.Sum
	}
	return r, err
}

// resumed reports whether an earlier run has read the start of the input.
func (s *source) resumed() bool { return s.o.Past != nil && s.o.Past.Sent > 0 }

func (s *source) excused(line int64) bool { return s.resumed() && s.o.Past.Told.Has(line) }

// minHead is the number of bytes of a table or JSON input after which a read error is reported with
// a line number. An earlier read error is reported as ErrNoJobs.
const minHead = 6

// hasEnough reports whether the first record may be complete in head.
func (s *source) hasEnough(head []byte) bool {
	if s.o.Format == FormatJSON {
		return len(head) >= minHead
	}
	return bytes.ContainsAny(head, "\r\n")
}

// open checks that the input is text, and creates the reader for its format.
func (s *source) open() (err error) {
	text, isDecoded := s.in.(*decoded)
	if s.o.Input.Grown != nil && s.o.Format != FormatJSON { // a cut element is a syntax error
		s.in = &wholeLines{in: s.in, grown: s.o.Input.Grown}
	}
	s.head, s.in, err = readHead(s.in, s.hasEnough)
	if hasBOM := isDecoded && text.isUTF16 || bytes.HasPrefix(s.head, utf8BOM); hasBOM && !s.o.Input.legacyText {
		s.o.Input.Table.Windows1252 = false
	}

	if err := checkText(bytes.TrimPrefix(s.head, utf8BOM), s.o.Input.Table.Delimiter); err != nil && !s.resumed() && !s.o.Input.Allow.Has(records.Binary) {
		if s.o.Format == FormatLines {
			return fmt.Errorf("%w; if each of its lines is a payload, pass %v", err, records.Binary)
		}
		if isTextWithNULs(s.head, s.o.Input.Table.Delimiter) {
			return fmt.Errorf("%w; if its values are meant to hold NUL bytes, pass %v", err, records.Binary)
		}
		return fmt.Errorf("%w (kind: binary)", err) // as advice, the option would make jobs of a workbook
	}

	unreadable := err != nil && err != io.EOF && len(s.head) < minHead
	switch {
	case s.o.Format <= FormatAuto:
		return s.openLines()
	case unreadable:
		return fmt.Errorf("%w: %w", ErrNoJobs, err)
	}
	in := bufio.NewReader(s.in)
	for range 2 { // some tools add a BOM to a file that has one
		(&lines{r: in}).dropBOM()
	}
	if s.o.Format == FormatJSON {
		s.records = records.NewJSON(in, s.o.MaxLine)
		return nil
	}
	return s.openTable(in)
}

// openLines creates the reader for the line formats.
func (s *source) openLines() error {
	in := s.in
	if !s.o.Input.KeepCR {
		in = newCRLines(in, s.o.MaxLine)
	}
	s.lines = newLines(in, s.o.MaxLine)
	if !s.noSum {
		s.lines.sum = xxhash.New()
	}
	return nil
}

func (s *source) openTable(in io.Reader) error {
	t := s.o.Input.Table
	var payload records.Binder
	if t.Payload != nil {
		payload = t.Payload.Bind
	}
	columns, err := t.columns()
	if err != nil {
		return fmt.Errorf("%w: %w", ErrNoJobs, err)
	}
	s.records, err = records.NewTable(in, records.TableOptions{
		Delimiter: t.Delimiter, PreferTab: s.o.Format == FormatTSV, HeaderLine: t.HeaderLine, Columns: columns,
		IDColumn: t.IDColumn, QueueColumn: t.QueueColumn, DueColumn: t.DueColumn, Windows1252: t.Windows1252, Payload: payload,
		FromLine: s.o.FromLine, IsUTF8: bytes.HasPrefix(s.head, utf8BOM), Allow: s.o.Input.Allow, File: s.o.Input.File, CRIsLF: s.o.Input.legacyText,
		Resumed: s.resumed(), KeepDetection: s.resumed() && !s.o.Input.Redetect, Header: s.o.Input.Header,
		KeepCRLF: !s.resumed() || s.o.Past.Origin.Version > 0,
		NoSum:    s.noSum, Limit: s.o.MaxLine, Notice: s.notice, Empty: s.countEmpty, Excused: s.excused,
	})
	if err == nil || err == io.EOF {
		return err
	}
	// Do not return err for binary input: following its advice would submit the data as jobs.
	notText := errors.Is(err, records.ErrEncoding) && countControls(s.head, t.Delimiter) > 0
	if notText || bytes.Count(s.head, []byte{0}) > len(s.head)/32 {
		return errBinary
	}
	return fmt.Errorf("%w: %w", ErrNoJobs, err)
}

func (s *source) countEmpty(line int64) {
	if !s.o.skips(line) {
		s.empty++
	}
}

func (s *source) notice(text string) { s.notices = append(s.notices, text) }

// buffered reports whether next is unlikely to wait for input.
func (s *source) buffered() bool {
	if s.lines != nil {
		return s.lines.buffered()
	}
	return s.records != nil && s.records.Buffered()
}
