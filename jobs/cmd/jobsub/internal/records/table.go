package records

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"unicode"
	"unicode/utf8"

	"golang.org/x/text/encoding/charmap"
)

// ErrEncoding matches the error for a row or a header that is not UTF-8.
var ErrEncoding = errors.New("not valid UTF-8: save the file as UTF-8, or use --encoding windows-1252")

var errMixedEncoding = errors.New("not valid UTF-8, unlike the file's byte order mark or header: save the row as UTF-8")

var (
	errRagged   = errors.New("wrong number of fields")
	errNoColumn = errors.New("no column")
	errNoID     = errors.New("the id is empty")
)

// Encoder appends the JSON for a row whose cells are valid UTF-8. An error makes the row corrupt.
type Encoder func(dst []byte, cells [][]byte) ([]byte, error)

// Binder returns the Encoder for a header. find returns the index of a column.
type Binder func(find func(name string) (int, error), delimiter byte) (Encoder, error)

// TableOptions describe a table.
type TableOptions struct {
	Delimiter   byte     // 0 means detect it
	PreferTab   bool     // choose tab if no delimiter is detected, so one column is not split at commas
	HeaderLine  int64    // 1-based line of the header; 0 means detect it
	Columns     []string // names the columns of a table without a header; excludes HeaderLine
	IDColumn    string   // supplies Record.ID
	QueueColumn string   // supplies Record.Queue
	DueColumn   string   // supplies Record.Due
	Payload     Binder   // supplies Record.Data; nil means an object of strings
	Windows1252 bool     // the text is Windows-1252 instead of UTF-8
	IsUTF8      bool     // the start of the input shows that, so a row in another encoding is damaged
	Allow       Remedy   // the probable mistakes that are data
	CRIsLF      bool     // a lone CR in a quoted field becomes LF
	KeepCRLF    bool     // a quoted CRLF stays in a row that ends in LF; excludes CRIsLF
	File        bool     // reading ahead does not delay a row
	NoSum       bool     // Record.Sum is not needed, and is undefined
	Limit       int      // maximum size of a row in bytes
	FromLine    int64    // the caller skips rows before this line, so they are not reported as suspect
	Resumed     bool     // an earlier run has read the table, so its layout can no longer change
	// KeepDetection prefers the header that earlier releases detected, in which ids did not count as
	// data.
	KeepDetection bool
	Header        HeaderOptions
	Empty         func(line int64)      // if not nil, it is called for each row of empty cells below the header
	Excused       func(line int64) bool // if not nil, it reports whether an earlier run has skipped the row as corrupt for good
	Notice        func(string)          // receives warnings about skipped rows

	fenced bool // the table is a Markdown code block
}

type table struct {
	rows
	o         TableOptions
	header    [][]byte // trimmed column names, some of which may be empty
	keys      [][]byte // JSON prefix of each column, such as "name":
	named     int      // number of columns up to the last named one
	id, queue int      // indexes of the id and queue columns, or -1
	due       int      // index of the due column, or -1
	used      []int    // indexes of the columns that the options refer to
	padded    bool     // the header has a space after each delimiter
	repeated  bool     // a repeated header was reported
	begun     bool     // a row was returned
	decoded   []byte   // the fields that were converted from Windows-1252
	encode    Encoder  // nil without TableOptions.Payload
	out       []byte
	top       headerCheck
	sums      []columnSum
	numbers   []number // the cells of the current row
	kinds     []kind   // of each column in the rows of data so far
	dataRows  int64
	used1252  bool // the header needs Windows1252, and so does every row
}

// NewTable returns a Reader that converts each row to JSON, by default an object of strings keyed by
// column name. It reads the header immediately, and returns io.EOF for an empty input.
func NewTable(in io.Reader, o TableOptions) (Reader, error) {
	if o.Columns != nil {
		return newHeaderless(in, o)
	}
	given := o.HeaderLine != 0
	in, sample, err := o.detectLayout(in)
	if err != nil {
		return nil, err
	}
	t := &table{rows: newRows(in, o.Delimiter, o.Limit), o: o, top: headerCheck{below: sample, given: given}}
	t.noSum = o.NoSum
	t.crIsLF, t.keepCRLF = o.CRIsLF, o.KeepCRLF
	if err = t.skipTo(o.HeaderLine); err == nil {
		err = t.readHeader()
	}
	switch {
	case err == io.EOF && given:
		return nil, fmt.Errorf("no header: the input ends before line %d", o.HeaderLine)
	case err == io.EOF, errors.Is(err, errSecondHeader):
		return nil, err
	case err != nil:
		return nil, fmt.Errorf("header in line %d: %w%s", o.HeaderLine, err, t.adviseColumns(err))
	}
	t.showHeader()
	t.onEmpty, t.oneColumn = o.Empty, t.named == 1
	return t, nil
}

// adviseColumns returns a suggestion to use --columns if err could mean that the table has no
// header. Otherwise, or if the run is resumed, it returns "".
func (t *table) adviseColumns(err error) string {
	if t.o.Resumed || !errors.Is(err, errNoColumn) {
		return ""
	}
	return "; if the table has no header, name its columns with --columns"
}

func (t *table) readHeader() error {
	if err := t.next(); err != nil {
		return err
	}
	t.top.confirmed = t.o.confirms(sampleRow{values: trimmed(t.fields)})
	t.used1252 = !t.isUTF8()
	if err := t.decode(); err != nil {
		return err
	}
	t.o.IsUTF8 = t.o.IsUTF8 || bytes.ContainsFunc(bytes.Join(t.fields, nil), func(c rune) bool { return c >= utf8.RuneSelf })
	t.named = width(t.fields)
	t.top.line, t.top.names = t.line, make([]string, len(t.fields))
	copy(t.top.names, trimmed(t.fields))
	if t.top.below != nil {
		if err := t.checkSecondHeader(); err != nil { // before any error about the names, which it may explain
			return err
		}
	} else {
		t.warnIfHeaderIsData(nil)
	}
	if t.joinsRows() && !t.o.Allow.Has(AsIs) && !t.o.Resumed {
		return fmt.Errorf("%w; if they are one row, pass --as-is", errJoined)
	}
	t.padded = isPadded(t.fields, t.named)
	return t.useNames(t.fields)
}

// isPadded reports whether a row has a space after each delimiter between its first n fields.
func isPadded(fields [][]byte, n int) bool {
	lacksSpace := func(field []byte) bool { return !bytes.HasPrefix(field, []byte(" ")) }
	return n > 1 && len(fields) >= n && !slices.ContainsFunc(fields[1:n], lacksSpace)
}

// useNames sets the names of the columns, and finds those that the options refer to.
func (t *table) useNames(names [][]byte) error {
	columns := map[string]int{"": -1}
	for i, field := range names {
		name := bytes.Clone(columnName(field))
		t.header = append(t.header, name)
		if len(name) == 0 {
			name = fmt.Appendf(nil, "column_%d", i+1)
		}
		if _, twice := columns[string(name)]; twice {
			return fmt.Errorf("the column name %.40q appears twice: rename one", name)
		}
		columns[string(name)] = i
		t.keys = append(t.keys, append(appendString(nil, name), ':'))
	}
	t.sums = make([]columnSum, len(names))
	t.numbers = make([]number, len(names))
	t.kinds = make([]kind, len(names))

	var noID, noQueue, noDue error
	t.id, noID = t.findColumn(columns, t.o.IDColumn)
	t.queue, noQueue = t.findColumn(columns, t.o.QueueColumn)
	t.due, noDue = t.findColumn(columns, t.o.DueColumn)
	var unbound error
	if t.o.Payload != nil {
		t.encode, unbound = t.o.Payload(func(name string) (int, error) { return t.findColumn(columns, name) }, t.delimiter)
	}
	return cmp.Or(noID, noQueue, noDue, unbound)
}

// findColumn returns the column with exactly that name, or else the only one with a similar name.
func (t *table) findColumn(columns map[string]int, name string) (int, error) {
	if i, ok := columns[name]; ok {
		t.used = append(t.used, i)
		return i, nil
	}
	found := -1
	for i, other := range t.header {
		if !similarName(string(other), name) {
			continue
		}
		if found >= 0 {
			return 0, fmt.Errorf("the column %q may be %.40q or %.40q: give its exact name", name, t.header[found], other)
		}
		found = i
	}
	if found < 0 {
		return 0, fmt.Errorf("%w %q among %.200q", errNoColumn, name, bytes.Join(t.header, []byte(", ")))
	}
	t.used = append(t.used, found)
	return found, nil
}

// similarName compares without regard to letter case, spaces, hyphens and underscores.
func similarName(a, b string) bool {
	return bareName(a) != "" && strings.EqualFold(bareName(a), bareName(b))
}

func bareName(s string) string {
	return strings.Join(strings.FieldsFunc(s, func(r rune) bool { return unicode.IsSpace(r) || r == '-' || r == '_' }), "")
}

// columnName trims a header field. It also drops the BOM that concatenated files have before each
// header.
func columnName(field []byte) []byte {
	return bytes.TrimSpace(bytes.TrimPrefix(field, []byte("\ufeff")))
}

// Next implements Reader.
func (t *table) Next() (r Record, err error) {
	err = t.nextRecord(&r)
	if r.Err != nil && t.lastLine > t.line {
		r.Err = fmt.Errorf("a quote joins it with the lines up to %d: %w", t.lastLine, r.Err)
	}
	return r, err
}

func (t *table) nextRecord(r *Record) error {
	for {
		if err := t.next(); err != nil {
			*r = Record{Number: t.line}
			return cmp.Or(t.checkSecondHeader(), err)
		}
		if err := t.watchHeader(); err != nil {
			*r = Record{Number: t.line}
			return err
		}
		r.Number, r.Sum = t.line, t.sum
		r.Size, r.Used = t.size, 0
		r.Plain = false
		if t.o.Windows1252 && (t.used1252 || !t.isUTF8()) {
			r.Used = Encoding
		}
		r.Err = t.decode()
		if r.Err != nil {
			return nil
		}
		if t.o.fenced && len(t.fields) == 1 && string(t.fields[0]) == "```" {
			continue
		}
		if t.o.Columns != nil {
			t.checkHeaderless()
		}
		if !t.repeatsHeader() {
			r.Err = t.convert(r)
			for i, cell := range t.cells() {
				t.numbers[i] = parseNumber(cell)
			}
			if r.Err == nil {
				r.Doubt = t.doubt(r)
				r.Err = t.restoreCRLF(r)
			} else {
				t.learn() // a total includes this row
			}
			t.begun = t.line >= t.o.FromLine
			return nil
		}
		if !t.repeated {
			t.repeated = true
			t.o.Notice(fmt.Sprintf("line %d repeats the header: such rows are skipped", t.line))
		}
	}
}

// restoreCRLF converts the current row again, if it keeps a quoted CRLF.
func (t *table) restoreCRLF(r *Record) error {
	if t.withCRLF == nil {
		return nil
	}
	r.WithLF, t.fields = bytes.Clone(r.Data), t.withCRLF
	return cmp.Or(t.decode(), t.convert(r))
}

// Buffered implements Reader. Near the end of the buffer it checks for a complete row that Next will
// not skip, so that the caller can still batch the last rows.
func (t *table) Buffered() bool {
	if t.scanner.Buffered() {
		return true
	}
	line, _, whole := bytes.Cut(bytes.TrimLeft(t.block(), "\r\n"), []byte("\n"))
	closed := whole && closesQuotes(line, t.delimiter)
	isFilling := func(c rune) bool { return c != rune(t.delimiter) && c != '"' && c > ' ' && c < utf8.RuneSelf }
	mayBeHeader := t.named > 1 && bytes.Contains(line, t.header[t.named-1])
	return closed && bytes.ContainsFunc(line, isFilling) && !mayBeHeader
}

// closesQuotes reports whether line certainly ends outside a quoted field. Counting quotes is not
// enough, since a quote within an unquoted field is an ordinary character.
func closesQuotes(line []byte, delimiter byte) bool {
	inside := false
	for i, c := range line {
		if c != '"' {
			continue
		}
		mayOpen := i == 0 || line[i-1] == delimiter || line[i-1] == '"'
		if !inside && !mayOpen {
			return false
		}
		inside = !inside
	}
	return !inside
}

func (t *table) repeatsHeader() bool {
	isName := func(field, name []byte) bool { return bytes.Equal(columnName(field), name) }
	return t.o.Columns == nil && t.named > 1 && slices.EqualFunc(t.fields, t.header, isName)
}

func (t *table) ragged() bool {
	return t.keys != nil && (len(t.fields) < t.named || width(t.fields) > len(t.keys))
}

func (t *table) convert(r *Record) (err error) {
	if t.ragged() {
		names := "the header"
		if t.o.Columns != nil {
			names = "--columns"
		}
		return fmt.Errorf("%w: %d, but %s has %d", errRagged, len(t.fields), names, len(t.keys))
	}
	cells := t.cells()
	for i := 1; t.padded && i < len(cells); i++ {
		cells[i] = bytes.TrimPrefix(cells[i], []byte(" "))
	}
	if t.id >= 0 && t.id < len(cells) {
		r.ID = bytes.TrimSpace(cells[t.id])
	}
	if t.queue >= 0 && t.queue < len(cells) {
		r.Queue = bytes.TrimSpace(cells[t.queue])
	}
	if t.due >= 0 && t.due < len(cells) {
		r.Due = bytes.TrimSpace(cells[t.due])
	}
	if t.id >= 0 && len(r.ID) == 0 {
		return fmt.Errorf("column %q: %w", t.o.IDColumn, errNoID)
	}
	if t.encode == nil {
		r.Unnamed = t.encodeObject(cells)
	} else {
		t.out, err = t.encode(t.out[:0], cells)
	}
	switch {
	case err == nil:
		r.Data = t.out
	case errors.Is(err, errNull):
		err = fmt.Errorf("%w; %s", err, t.o.workingExports())
	}
	return err
}

// encodeObject sets t.out to an object of strings. It reports whether a column without a name has a value.
func (t *table) encodeObject(cells [][]byte) (unnamed bool) {
	t.out = append(t.out[:0], '{')
	for i, value := range cells {
		if len(t.header[i]) == 0 {
			if len(value) == 0 {
				continue
			}
			unnamed = true
		}
		if len(t.out) > 1 {
			t.out = append(t.out, ',')
		}
		t.out = appendString(append(t.out, t.keys[i]...), value)
	}
	t.out = append(t.out, '}')
	return unnamed
}

// appendWindows1252 appends Windows-1252 text as UTF-8. Rows are converted after they are split, so
// that the checksum of a state file does not depend on the encoding, which a later run may correct.
func appendWindows1252(dst, text []byte) []byte {
	for _, b := range text {
		dst = utf8.AppendRune(dst, charmap.Windows1252.DecodeByte(b))
	}
	return dst
}

func (t *table) isUTF8() bool {
	for _, field := range t.fields {
		if !utf8.Valid(field) {
			return false
		}
	}
	return true
}

// decode converts the current row to UTF-8, or returns why it is unusable.
func (t *table) decode() error {
	switch {
	case t.err != nil || !t.o.Windows1252 && t.isUTF8():
		return t.err
	case !t.o.Windows1252 && t.o.IsUTF8:
		return errMixedEncoding
	case !t.o.Windows1252:
		return ErrEncoding
	}
	out := t.decoded[:0]
	for i, field := range t.fields {
		start := len(out)
		out = appendWindows1252(out, field)
		t.fields[i] = out[start:]
	}
	t.decoded = out
	return nil
}
