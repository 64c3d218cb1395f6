package records

import (
	"bytes"
	"errors"
	"fmt"
	"regexp"
	"slices"
)

// This file recognizes rows that are well-formed, but probably no data; see Record.Doubt.

var (
	errTotals     = errors.New("it looks like a row of totals")
	errSums       = fmt.Errorf("%w, since it has the sum of the rows above it", errTotals)
	errOtherNames = errors.New("it has words in columns of numbers, dates or addresses, like another header")
	errRowCount   = errors.New("it looks like the row count of a database client")
	errTypeLine   = errors.New("it is the #TYPE line of PowerShell's Export-Csv")
	errNames      = errors.New("it has the names of the columns, like a header")
	errTitle      = errors.New("it has only one value, like a title")
	errNot1252    = errors.New("it has a byte that Windows-1252 does not define: convert the file from its real encoding with iconv")
	errCut        = errors.New("a carriage return (CR) outside of quotes seems to cut a row, since other rows end in LF: quote its value")
	errJoined     = errors.New(`a stray quote seems to join rows: enclose its value in quotes, and write the quote as ""`)
)

// doubt returns why the current row is probably no job as it stands, or nil.
func (t *table) doubt() error {
	var first []byte // the first value
	for i := 0; len(first) == 0 && i < len(t.fields); i++ {
		first = bytes.TrimSpace(t.fields[i])
	}
	hasDigit := func(field []byte) bool { return bytes.ContainsAny(field, "0123456789") }
	switch {
	case isTotalLabel(first) && slices.ContainsFunc(t.fields, hasDigit):
		return errTotals
	case t.named == 1 && isRowCount(first):
		return errRowCount
	case isTypeLine(first):
		return errTypeLine
	case t.equalsNames():
		return errNames
	case t.o.Columns != nil && !t.begun && t.mayBeTitle():
		return errTitle
	case bytes.Contains(t.decoded, []byte("\ufffd")):
		return errNot1252
	case t.cutBefore, t.cutAfter:
		return errCut
	case t.joinsRows():
		return fmt.Errorf("lines up to %d: %w", t.lastLine, errJoined)
	}
	switch {
	case t.o.AsIs:
	case t.addUp():
		return errSums
	case t.isLaterHeader():
		return errOtherNames
	}
	for i, field := range t.fields {
		if isEscapedNull(field) && (t.encode == nil || slices.Contains(t.used, i)) {
			return fmt.Errorf("%w; %s", errNull, t.o.workingExports())
		}
	}
	return nil
}

var totalLabel = regexp.MustCompile(`^(?i:(grand |sub)?totals?|sum):?$`) // read-only

// isTotalLabel runs for every row, so it rules out most values by their length and first byte.
func isTotalLabel(v []byte) bool {
	return len(v) >= len("sum") && len(v) <= 16 && v[0] >= 'G' && totalLabel.Match(v)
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

// joinsRows reports whether the lines of a quoted field look like rows of the table.
func (t *table) joinsRows() bool {
	return t.lastLine > t.line && slices.ContainsFunc(t.fields, t.holdsRows)
}

// holdsRows reports whether field has exactly the delimiters that its lines would have as rows, or several
// whole lines of which most do. Prose has a space after a comma or a semicolon, and code is indented.
func (t *table) holdsRows(field []byte) bool {
	delimiter, perRow := []byte{t.delimiter}, len(t.fields)-1
	mayBeProse := (t.delimiter == ',' || t.delimiter == ';') && !t.padded
	isProse := func(text []byte) bool { return mayBeProse && bytes.Contains(text, []byte{t.delimiter, ' '}) }

	lines := bytes.Split(field, []byte("\n"))
	switch {
	case len(lines) == 1, bytes.IndexByte(field, '"') >= 0: // its writer has doubled that quote, and so knows the rules
		return false
	case perRow == 0: // any line could be a row, but many TSV writers never quote, and few values have three lines
		return t.delimiter == '\t' || len(lines) > 2
	}

	whole := slices.DeleteFunc(lines[1:len(lines)-1], func(line []byte) bool { return len(line) == 0 })
	if !isProse(field) && bytes.Count(field, delimiter) == (len(whole)+1)*perRow {
		return true
	}

	const several = 3
	fitting := count(whole, func(line []byte) bool {
		return bytes.Count(line, delimiter) == perRow && line[0] != t.delimiter && !isProse(line)
	})
	return fitting >= several && 4*fitting >= 3*len(whole)
}
