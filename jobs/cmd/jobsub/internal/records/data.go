package records

import (
	"net/netip"
	"regexp"
	"slices"
	"strings"
	"unicode"
	"unicode/utf8"
)

// No rule can tell every value from a column name, so this file recognizes only the obvious cases,
// and header.go shows the user a header that the options do not confirm. Do not add a pattern for
// each id format that goes unrecognized.

// detection selects which values count as data during header detection.
type detection uint8

const (
	withIDs    detection = iota
	withoutIDs           // only numbers, dates, URLs and email addresses; see TableOptions.KeepDetection
)

const timestampPattern = `\d{4}-\d\d-\d\d[T ]\d\d:\d\d[-+:.,0-9 ]*(Z|UTC)?`

// These patterns are read-only.
var (
	numeric   = regexp.MustCompile(`^[-+]?[0-9][-0-9.,:/ ]*$`) // a number, date or time
	timestamp = regexp.MustCompile(`(?i)^` + timestampPattern + `$`)
	// longID matches a UUID or a long hash anywhere, or a cell that is a hash, a ULID, a timestamp, a MAC
	// address or an ARN.
	longID = regexp.MustCompile(`(?i)[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}|^((0x|\\x)?[0-9a-f]{16,}|0[0-9a-hjkmnp-tv-z]{25}|` +
		timestampPattern + `|([0-9a-f]{2}[-:]){5,7}[0-9a-f]{2}|([0-9a-f]{4}\.){2}[0-9a-f]{4}|arn(:[^:]*){4}:.+)$|[0-9a-f]{24,}`)
)

// isData reports whether v is unlikely to be a column name: a number, date, URL or email address.
func isData(v string) bool {
	at := strings.IndexByte(v, '@')
	isEmail := at > 0 && strings.Contains(v[at:], ".")
	return numeric.MatchString(v) || strings.Contains(v, "://") || isEmail
}

func isNumberOrDate(v string) bool { return numeric.MatchString(v) || timestamp.MatchString(v) }

// isID reports whether v is an IP address or network, or holds a long id.
func isID(v string) bool {
	address, _, _ := strings.Cut(v, "/")
	_, err := netip.ParseAddr(address)
	return err == nil || longID.MatchString(v)
}

// isData reports whether v, a cell below the header, looks like data rather than a column name.
func (d detection) isData(v string) bool {
	if isData(v) {
		return true
	}
	return d == withIDs && isID(v)
}

// dataCells returns the cells of a header that look like data.
func (d detection) dataCells(header []string, below []sampleRow) (cells []string) {
	if len(header) > 1 { // a table with several columns skips repeated header rows
		below = slices.DeleteFunc(slices.Clone(below), func(r sampleRow) bool { return slices.Equal(r.values, header) })
	}
	for i, cell := range header {
		fitsColumn := d == withIDs && (differsOnlyInID(cell, columnOf(below, i)) || isCodeAmongCodes(cell, i, below))
		if isData(cell) || fitsColumn {
			cells = append(cells, cell)
		}
	}
	return cells
}

// columnOf returns the cells of a column, without missing values and rows of totals.
func columnOf(rows []sampleRow, i int) (cells []string) {
	for _, r := range withoutTotals(rows) {
		if kindOf([]byte(r.cell(i))) != blank {
			cells = append(cells, r.cell(i))
		}
	}
	return cells
}

// differsOnlyInID reports whether cell and the first value below it are the same but for a long id.
func differsOnlyInID(cell string, column []string) bool {
	shape := func(v string) string { return longID.ReplaceAllString(v, "\x00") }
	return len(column) > 0 && cell != column[0] && shape(cell) == shape(column[0])
}

// isCodeAmongCodes reports whether cell is long and has a digit, and the first values of column i
// are codes of the same length. A code has a digit but is not a number or date, so "telephone1" can
// still name a column of ten-digit phone numbers.
func isCodeAmongCodes(cell string, i int, below []sampleRow) (found bool) {
	const minLength, rows = 10, 10
	length := utf8.RuneCountInString(cell)
	if length < minLength || !strings.ContainsFunc(cell, unicode.IsDigit) {
		return false
	}
	for _, r := range below[:min(len(below), rows)] {
		if i >= len(r.values) || r.values[i] == "" {
			continue
		}
		v := r.values[i]
		if utf8.RuneCountInString(v) != length || !strings.ContainsFunc(v, unicode.IsDigit) || isNumberOrDate(v) {
			return false
		}
		found = true
	}
	return found
}

// hasNameAboveValues reports whether a name in header stands above a column of numbers, dates or ids.
func hasNameAboveValues(header []string, below []sampleRow) bool {
	isTyped := func(v string) bool { return isNumberOrDate(v) || isID(v) }
	for i, cell := range header {
		column := columnOf(below, i)
		isName := cell != "" && !withIDs.isData(cell) && !IsNull([]byte(strings.Trim(cell, "()[]<>")))
		if isName && len(column) > 0 && count(column, isTyped) == len(column) {
			return true
		}
	}
	return false
}
