package records

import (
	"bytes"
	"fmt"
	"regexp"
)

// In a table of one column every line fits the header, so a line that is no data becomes a job.

// rowCount matches the footers of psql, sqlcmd, mysql, SQL*Plus and db2. It is read-only.
var rowCount = regexp.MustCompile(`^(\(\d+ row(s|\(s\))?( affected)?\)|\d+ (rows?|record\(s\)) (in set|selected)\.?( \(.*\))?)$`)

// isRowCount runs for every row, so it rules out most values without the pattern.
func isRowCount(v []byte) bool {
	if len(v) < len("(1 row)") || len(v) > 64 || v[0] > '9' {
		return false
	}
	return bytes.IndexByte(v, ' ') > 0 && rowCount.Match(v)
}

// warnIfExtraLine reports the only cell of a row if it is the header again, or a row count. It may be a real
// value, so it is not skipped.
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

// isSameName reports whether cell is name. After the BOM of a concatenated file, a cell keeps its quotes.
func isSameName(cell, name []byte) bool {
	rest, hasBOM := bytes.CutPrefix(cell, []byte("\ufeff"))
	if hasBOM {
		rest = bytes.Trim(rest, `" `)
	}
	return bytes.Equal(rest, name)
}
