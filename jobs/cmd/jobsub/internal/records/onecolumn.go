package records

import (
	"bytes"
	"regexp"
)

// In a table of one column every line has the right number of fields, so even a repeated header or a
// footer is well-formed. This file recognizes such lines.

// rowCount matches the footers of psql, sqlcmd, mysql, SQL*Plus and db2. It is read-only.
var rowCount = regexp.MustCompile(`^(\(\d+ row(s|\(s\))?( affected)?\)|\d+ (rows?|record\(s\)) (in set|selected)\.?( \(.*\))?)$`)

// isRowCount reports whether v matches rowCount. It runs for every row, so cheap checks come first.
func isRowCount(v []byte) bool {
	if len(v) < len("(1 row)") || len(v) > 64 || v[0] > '9' {
		return false
	}
	return bytes.IndexByte(v, ' ') > 0 && rowCount.Match(v)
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
