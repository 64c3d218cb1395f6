package records

import (
	"bytes"
	"fmt"
	"regexp"
)

// In a table of one column every line has the right number of fields, so even a repeated header or a
// footer becomes a job. This file warns about such lines.

// rowCount matches the footers of psql, sqlcmd, mysql, SQL*Plus and db2. It is read-only.
var rowCount = regexp.MustCompile(`^(\(\d+ row(s|\(s\))?( affected)?\)|\d+ (rows?|record\(s\)) (in set|selected)\.?( \(.*\))?)$`)

// isRowCount reports whether v matches rowCount. It runs for every row, so cheap checks come first.
func isRowCount(v []byte) bool {
	if len(v) < len("(1 row)") || len(v) > 64 || v[0] > '9' {
		return false
	}
	return bytes.IndexByte(v, ' ') > 0 && rowCount.Match(v)
}

// warnIfExtraLine warns if cell, the only cell of its row, repeats the header or looks like a row
// count. The row is not skipped, since the cell may be a real value.
func (t *table) warnIfExtraLine(cell []byte) {
	var what, remedy string
	switch {
	case t.o.Columns == nil && isSameName(cell, t.header[0]):
		what, remedy = "equals the header", "submit each part file by itself, or "
	case isRowCount(cell):
		what = "looks like a row count of a database client"
	default:
		return
	}
	t.sawExtra = true
	t.o.Notice(fmt.Sprintf("line %d %s, but counts as a job, as do further such lines; to avoid them, %s%s", t.line, what, remedy, t.o.workingExports()))
}

// isSameName reports whether cell equals name, ignoring the BOM of a concatenated file. Quotes that
// follow a BOM are still part of the cell, so they are trimmed here.
func isSameName(cell, name []byte) bool {
	rest, hasBOM := bytes.CutPrefix(cell, []byte("\ufeff"))
	if hasBOM {
		rest = bytes.Trim(rest, `" `)
	}
	return bytes.Equal(rest, name)
}
