package records

import (
	"bufio"
	"bytes"
	"cmp"
	"fmt"
	"io"
	"regexp"
	"slices"
	"strings"
)

// The delimiter and the header are detected from a sample of this size.
const (
	sampleRows  = 20
	sampleBytes = 1 << 20
)

// sepLine matches a "sep=" line, which declares the delimiter. It is read-only.
var sepLine = regexp.MustCompile(`^"?(?i:sep)=([\t[:punct:]])["\t,;\r\n]`)

// sampler lets the start of an input be read several times.
type sampler struct {
	in, rest io.Reader
	head     bytes.Buffer
}

func newSampler(in io.Reader) *sampler {
	s := &sampler{in: in}
	s.rest = io.TeeReader(io.LimitReader(in, sampleBytes), &s.head)
	return s
}

// rewind returns a reader of the first sampleBytes.
func (s *sampler) rewind() io.Reader { return io.MultiReader(bytes.NewReader(s.head.Bytes()), s.rest) }

// all ends the sampling, and returns a reader of the whole input.
func (s *sampler) all() io.Reader { return io.MultiReader(&s.head, s.in) }

// candidates returns the number of the first line after any "sep=" line, and the possible
// delimiters. given is the delimiter that the user chose, or 0.
func (s *sampler) candidates(given byte) (first int64, delimiters []byte) {
	first, delimiters = 1, []byte(",;\t|")
	start, _ := bufio.NewReader(s.rewind()).Peek(7) // a read error recurs when the rows are read
	if m := sepLine.FindSubmatch(start); m != nil {
		first, delimiters = 2, m[1]
	}
	if given != 0 {
		delimiters = []byte{given}
	}
	return first, delimiters
}

func ambiguousDelimiter(a, b byte) error {
	return fmt.Errorf("the delimiter may be %q or %q: choose one with --delimiter", a, b)
}

// sampleRow is a non-empty row in the sample used for layout detection.
type sampleRow struct {
	line     int64
	values   []string // trimmed, without the blank ones at the end
	fields   int      // number of fields, including trailing blank ones
	split    bool     // the row is well-formed and has at least one delimiter
	afterGap bool     // an empty row precedes it
}

func (r sampleRow) has(column string) bool {
	return slices.ContainsFunc(r.values, func(v string) bool { return similarName(string(columnName([]byte(v))), column) })
}

// cell returns the value in column i, which may be empty.
func (r sampleRow) cell(i int) string {
	if i < len(r.values) {
		return r.values[i]
	}
	return ""
}

// filled returns the number of cells that are not blank.
func (r sampleRow) filled() int { return count(r.values, func(v string) bool { return v != "" }) }

func (r sampleRow) isComment() bool {
	return len(r.values) > 0 && strings.HasPrefix(r.values[0], "# ")
}

// isFence reports whether the row opens a Markdown code block.
func (r sampleRow) isFence() bool { return len(r.values) > 0 && strings.HasPrefix(r.values[0], "```") }

// isGenerated reports whether column is a generated name, as given to columns that have none in the
// header.
func isGenerated(column string) bool { return strings.HasPrefix(column, "column_") }

// detectLayout fills in Delimiter and HeaderLine from a sample of in. It returns a reader of the
// whole input, and the sample, which is nil if there was nothing to detect.
func (o *TableOptions) detectLayout(in io.Reader) (io.Reader, []sampleRow, error) {
	s := newSampler(in)
	if o.Delimiter != 0 && o.HeaderLine != 0 && !o.File && !o.beginsWithLabels(s) {
		return s.all(), nil, nil
	}
	first, candidates := s.candidates(o.Delimiter)
	first = max(first, o.HeaderLine)
	var best []sampleRow
	var rival byte
	top, anySplit := -1, false
	for _, d := range candidates {
		sample := readSample(s.rewind(), d, first)
		n := score(sample)
		if o.HeaderLine != 0 && n > 0 && !sample[0].split {
			n = 0
		}
		anySplit = anySplit || count(sample, isSplit) > 1
		switch {
		case n > top, n == top && d == '\t' && (n > 0 || o.PreferTab):
			top = n
			best = sample
			o.Delimiter = d
			rival = 0
		case n == top && n > 0 && o.Delimiter != '\t':
			rival = d
		}
	}
	if len(candidates) > 1 && !o.Resumed {
		if err := refuseRareDelimiter(s, first, top); err != nil {
			return nil, nil, err
		}
	}
	if rival != 0 {
		return nil, nil, ambiguousDelimiter(o.Delimiter, rival)
	}
	if o.HeaderLine == 0 && len(best) > 0 {
		header, err := o.chooseHeader(best, top == 0 && anySplit)
		if err != nil {
			return nil, nil, err
		}
		first = header.line
		if first > best[0].line {
			o.Notice(fmt.Sprintf("taking line %d as the header and skipping the lines above it; --header-line overrides this", first))
		} else if top == 0 && header.isComment() {
			o.Notice(fmt.Sprintf("taking line %d as the header, although it looks like a comment; --header-line overrides this", first))
		}
	}
	o.HeaderLine = first
	return s.all(), best, nil
}

// beginsWithLabels reports whether the row below the header may be a second header. Only then is it worth
// delaying a pipe for a whole sample.
func (o *TableOptions) beginsWithLabels(s *sampler) bool {
	top := readRows(s.rewind(), o.Delimiter, o.HeaderLine, 2)
	if o.Allow.Has(AsIs) || len(top) < 2 || top[1].line < o.FromLine || slices.ContainsFunc(top[1].values, isData) {
		return false
	}
	names, row := top[0].values, top[1]
	for i, name := range names {
		if len(row.cell(i)) <= 1 || includesName(row.cell(i), name) {
			return true
		}
	}
	return rulePattern.MatchString(strings.Join(row.values, ""))
}

// rareDelimiters are not detected, since a table of one column may have them in its values.
const rareDelimiters = "^~\x01\x1f"

// refuseRareDelimiter returns an error if one of those splits the header and the rows into equally many fields,
// and has a higher score than the detected delimiter.
func refuseRareDelimiter(s *sampler, first int64, detected int) error {
	for _, d := range []byte(rareDelimiters) {
		sample := readSample(s.rewind(), d, first)
		if score(sample) <= max(detected, 1) {
			continue
		}
		at := slices.IndexFunc(sample, isSplit)
		header, below := sample[at], sample[at+1:]
		isHeader := at == 0 || header.afterGap || withIDs.namesData(header, below)
		if isHeader && 2*count(below, func(r sampleRow) bool { return r.fields == header.fields }) > len(below) {
			return fmt.Errorf("the delimiter seems to be %q: confirm that with --delimiter, or name the real one, such as a comma for a single column", d)
		}
	}
	return nil
}

// chooseHeader returns the header in a sample, or an error if it is in doubt. partlySplit means that no
// delimiter was detected, although one splits several rows.
func (o *TableOptions) chooseHeader(sample []sampleRow, partlySplit bool) (header sampleRow, _ error) {
	if o.Header.Choice > 0 {
		rows := possibleHeaders(sample)
		if o.Header.Choice > len(rows) {
			return header, ErrNoChoice
		}
		return rows[o.Header.Choice-1], nil
	}
	o.fenced = sample[0].isFence()
	sample = withoutPreamble(sample)
	header, doubt := withIDs.findHeader(sample, o.confirms)
	if o.KeepDetection {
		kept, keptDoubt := withoutIDs.findHeader(sample, o.confirms)
		if keptDoubt == "" {
			header, doubt = kept, ""
		}
	}
	column := cmp.Or(o.IDColumn, o.QueueColumn, o.DueColumn)
	i := slices.IndexFunc(sample, func(r sampleRow) bool { return r.has(column) })
	if i >= 0 && doubt == "" && !header.has(column) && !isGenerated(column) {
		doubt = fmt.Sprintf("line %d has no column %q, but line %d has", header.line, column, sample[i].line)
	}
	if doubt == "" && partlySplit {
		doubt = "it has one field, and some rows have several"
	}
	if doubt == "" {
		return header, nil
	}
	return header, fmt.Errorf("cannot tell whether line %d (%.60q) is the header: %s; "+
		"if the table has no header, name its columns with --columns, such as --columns id,email; otherwise give the line of the column names with --header-line",
		header.line, strings.Join(header.values, string(o.Delimiter)), doubt)
}

// withoutPreamble drops the lines that no header looks like: PowerShell's #TYPE or a Markdown fence, and for
// one column, comments. A single comment may be a name, such as "# of items".
func withoutPreamble(sample []sampleRow) []sampleRow {
	first := sample[0]
	if isType := len(first.values) > 0 && isTypeLine([]byte(first.values[0])); len(sample) > 1 && (isType || first.isFence()) {
		return sample[1:]
	}

	n := slices.IndexFunc(sample, func(r sampleRow) bool { return !r.isComment() })
	if n > 0 && score(sample) == 0 && (n > 1 || withIDs.namesData(sample[n], sample[n+1:])) {
		return sample[n:]
	}
	return sample
}

func readSample(in io.Reader, delimiter byte, first int64) []sampleRow {
	return readRows(in, delimiter, first, sampleRows)
}

// readRows returns up to that many rows, from the line first on.
func readRows(in io.Reader, delimiter byte, first int64, rows int) (sample []sampleRow) {
	r := newRows(in, delimiter, sampleBytes)
	if r.skipTo(first) != nil {
		return nil
	}
	for previous := r.lines; len(sample) < rows && r.next() == nil; previous = r.lines {
		sample = append(sample, sampleRow{line: r.line, values: trimmed(r.fields), fields: len(r.fields), split: len(r.fields) > 1 && r.err == nil, afterGap: r.line > previous+1})
	}
	return sample
}

// trimmed returns the values of a sampleRow.
func trimmed(fields [][]byte) (values []string) {
	for _, f := range fields[:width(fields)] {
		values = append(values, string(bytes.TrimSpace(f)))
	}
	return values
}

func count[T any](all []T, f func(T) bool) (n int) {
	for _, v := range all {
		if f(v) {
			n++
		}
	}
	return n
}

func isSplit(r sampleRow) bool { return r.split }

// score rates a candidate delimiter by the number of sample rows that it splits. It returns 0 if
// the character appears to be part of some values in a single column.
func score(sample []sampleRow) int {
	n, first := count(sample, isSplit), slices.IndexFunc(sample, isSplit)
	if first > 0 && (n < 2 || 4*n < 3*(len(sample)-first)) {
		return 0
	}
	return n
}

// findHeader returns the header row, skipping any title rows. If that row could also be a title or
// data, the doubt result explains why. isNamed reports whether the options name a cell of a row.
func (d detection) findHeader(sample []sampleRow, isNamed func(sampleRow) bool) (header sampleRow, doubt string) {
	if score(sample) == 0 {
		return d.findSingleHeader(sample, isNamed)
	}
	for len(sample) > 1 && d.isTitle(sample[0], sample[1:]) {
		sample = sample[1:]
	}
	header, below := sample[0], sample[1:]
	wider := func(r sampleRow) bool { return len(r.values) > len(header.values) }
	if 2*count(below, wider) > len(below) {
		// Rows such as "Exported:,today" count as a title only if an empty row separates them from
		// the table.
		i := slices.IndexFunc(below, wider)
		if !below[i].afterGap {
			return header, "most rows below it have more fields"
		}
		header, below = below[i], below[i+1:]
	}
	confirmed := isNamed(header)
	for i, row := range below[:min(len(below), 3)] {
		isRival := !slices.Equal(row.values, header.values) && (!confirmed || isNamed(row))
		if row.afterGap && isRival && d.namesData(row, below[i+1:]) {
			return header, doubtOfGap(row)
		}
	}
	if confirmed {
		return header, ""
	}
	return header, d.doubtOfValues(header, below)
}

// findSingleHeader is findHeader for a one-column table, where a title looks like any other row. An
// empty row near the top may separate a title from the header, unless the column's name or values
// show otherwise.
func (d detection) findSingleHeader(sample []sampleRow, isNamed func(sampleRow) bool) (header sampleRow, doubt string) {
	if i := slices.IndexFunc(sample, isNamed); i > 0 && count(sample[:i], sampleRow.isComment) == i {
		return sample[i], ""
	}
	header, top := sample[0], sample[1:min(len(sample), 3)]
	gap := slices.IndexFunc(top, func(r sampleRow) bool { return r.afterGap })
	named := slices.IndexFunc(top, func(r sampleRow) bool { return isNamed(r) && !slices.Equal(r.values, header.values) })
	hasRival := gap >= 0 && named >= 0
	hasData := func(r sampleRow) bool { return slices.ContainsFunc(r.values, d.isData) }
	switch {
	case isNamed(header) && !hasRival:
		return header, ""
	case gap < 0:
		return header, d.doubtOfValues(header, sample[1:])
	case hasRival && !isNamed(header):
		return top[named], ""
	case count(top, hasData) == len(top):
		return header, d.doubtOfValues(header, sample[1:])
	}
	return header, doubtOfGap(top[gap])
}

func doubtOfGap(next sampleRow) string {
	return fmt.Sprintf("line %d is blank, so the lines above that may be a title and line %d the header", next.line-1, next.line)
}

func (d detection) doubtOfValues(header sampleRow, below []sampleRow) string {
	if cells := d.dataCells(header.values, below); len(cells) > 0 {
		return fmt.Sprintf("%.40q looks like data", cells[0])
	}
	return ""
}

// isTitle reports whether row is a comment, or a single value above a wider table.
func (d detection) isTitle(row sampleRow, below []sampleRow) bool {
	if len(row.values) > 0 && strings.HasPrefix(row.values[0], "# ") {
		// "# id,name" and "# of items,price" are headers if data follows them.
		if len(row.values) != len(below[0].values) || d.namesData(below[0], below[1:]) {
			return true
		}
	}
	return row.filled() <= 1 && slices.ContainsFunc(below, func(r sampleRow) bool { return r.filled() > min(len(row.values), 2) })
}

// namesData reports whether row looks like a header: it contains no data values, and at least one
// of its columns has only data values in the rows below.
func (d detection) namesData(row sampleRow, below []sampleRow) bool {
	if len(below) == 0 || len(d.dataCells(row.values, below)) > 0 {
		return false
	}
	for i, name := range row.values {
		standsOut := d.isData
		if d.isData(name) { // if the name looks like an id, ids below it are no evidence
			standsOut = isData
		}
		if name != "" && count(below, func(r sampleRow) bool { return i < len(r.values) && standsOut(r.values[i]) }) == len(below) {
			return true
		}
	}
	return false
}
