package records

import (
	"bytes"
	"errors"
	"fmt"
	"slices"
)

// This file recognizes rows that are well-formed, but probably no data; see Record.Doubt. A row is data unless
// the other rows of its table speak against it. Do not add a rule that rests on a word alone.

// minEvidence is the number of rows from which on the kinds of their columns count as evidence.
const minEvidence = 2

var (
	errTotals     = errors.New("it looks like a row of totals")
	errOtherNames = errors.New("it has words in columns of numbers, dates or addresses, like another header")
	errRowCount   = errors.New("it looks like the row count of a database client")
	errTypeLine   = errors.New("it is the #TYPE line of PowerShell's Export-Csv")
	errNames      = errors.New("it has the names of the columns, like a header")
	errTitle      = errors.New("it has only one value, like a title")
	errNot1252    = errors.New("it has a byte that Windows-1252 does not define: convert the file from its real encoding with iconv")
	errCut        = errors.New("a carriage return (CR) outside of quotes seems to cut a row, since other rows end in LF: quote its value")
	errJoined     = errors.New(`a stray quote seems to join rows: enclose its value in quotes, and write the quote as ""`)
)

// doubt returns why the current row is probably no job as it stands, or nil. It adds to r.Used.
func (t *table) doubt(r *Record) error {
	if err := t.guess(); err != nil {
		return AsIs.Doubt(err)
	}
	r.Plain = r.Used == Encoding && t.o.Excused != nil && t.o.Excused(t.line) && t.isPlain()
	t.learn()

	if bytes.Contains(t.decoded, []byte("\ufffd")) {
		if !t.o.Allow.Has(UndefinedBytes) {
			return UndefinedBytes.Doubt(errNot1252)
		}
		r.Used |= UndefinedBytes
	}
	for i, field := range t.fields {
		if isEscapedNull(field) && (t.encode == nil || slices.Contains(t.used, i)) {
			if !t.o.Allow.Has(Null) {
				return Null.Doubt(fmt.Errorf("%w; %s", errNull, t.o.workingExports()))
			}
			r.Used |= Null
		}
	}
	return nil
}

// guess returns why the current row is probably no row of data, or nil.
func (t *table) guess() error {
	first := bytes.TrimSpace(t.fields[0])
	switch {
	case t.o.Allow.Has(AsIs):
	case t.named == 1 && isRowCount(first):
		return errRowCount
	case isTypeLine(first):
		return errTypeLine
	case t.equalsNames():
		return errNames
	case t.o.Columns != nil && !t.begun && t.mayBeTitle():
		return errTitle
	case t.cutBefore, t.cutAfter:
		return errCut
	case t.joinsRows():
		return fmt.Errorf("lines up to %d: %w", t.lastLine, errJoined)
	case t.isTotal():
		return errTotals
	case t.isLaterHeader():
		return errOtherNames
	}
	return nil
}

// isPlain reports whether the current row lacks everything for which 0.17.0 could doubt a row that guess accepts:
// several lines, a label of totals, a sum, or no data at all but a word in a column with values.
func (t *table) isPlain() bool {
	hasData := slices.ContainsFunc(trimmed(t.fields), isData)
	for i, cell := range t.cells() {
		c := &t.sums[i]
		isSum := c.equals(t.numbers[i], 0) && (c.addends > 2 || c.addends == 2 && i > 0) // the id 3 follows 1 and 2
		isName := !hasData && kindOf(cell) == word && t.kinds[i]&value != 0
		if isSum || isName || isTotalLabel(bytes.TrimSpace(cell)) {
			return false
		}
	}
	return t.lastLine <= t.line
}

// isTypeLine reports whether v is the line that Windows PowerShell writes above a header.
func isTypeLine(v []byte) bool {
	return bytes.HasPrefix(bytes.TrimPrefix(v, []byte("\ufeff")), []byte("#TYPE "))
}

// equalsNames reports whether the current row consists of the names of the columns.
func (t *table) equalsNames() bool {
	if t.o.Columns == nil && t.named == 1 {
		return isSameName(bytes.TrimSpace(t.fields[0]), t.header[0])
	}
	return slices.EqualFunc(t.fields[:width(t.fields)], t.header[:t.named], func(field, name []byte) bool {
		if t.begun { // similarName is too slow for every row
			return bytes.EqualFold(bytes.TrimSpace(field), name)
		}
		return similarName(string(field), string(name))
	})
}

// joinsRows reports whether the lines of a quoted field would be rows of the table without its quotes: all of
// them, or most of many. In a table of one column any line would be, so that is no evidence.
func (t *table) joinsRows() bool {
	for at := 0; t.lastLine > t.line && len(t.fields) > 1 && at < len(t.fields); at++ {
		lines := bytes.Split(bytes.ReplaceAll(t.fields[at], []byte("\n\n"), []byte("\n")), []byte("\n"))
		if len(lines) < 2 || bytes.Contains(t.fields[at], []byte(`"`)) { // whoever doubles a quote knows the rules
			continue
		}

		last, rows := len(lines)-1, 0
		for i, line := range lines {
			from, to := 0, len(t.fields)
			if i == 0 {
				from = at
			} else if i == last {
				to = at + 1
			}
			if t.fitsColumns(line, from, to, at) {
				rows++
			}
		}
		if rows == len(lines) || rows >= 4 && 4*rows >= 3*len(lines) {
			return true
		}
	}
	return false
}

// fitsColumns reports whether a line of the field at has a cell for each of the columns from:to, and mostly of a
// kind that this column has. Prose has a space after a comma or a semicolon.
func (t *table) fitsColumns(line []byte, from, to, at int) bool {
	cells := bytes.Split(line, []byte{t.delimiter})
	isProse := t.delimiter != '\t' && !t.padded && bytes.Contains(line, []byte{t.delimiter, ' '})
	if isProse || len(cells) != to-from {
		return false
	}

	misfits := 0
	for i := from; i < min(to, len(t.kinds)); i++ {
		if i != at && kindOf(cells[i-from])&(t.kinds[i]|kindOf(t.fields[i])) == 0 {
			misfits++
		}
	}
	return 4*misfits <= len(t.fields)
}
