package records

import (
	"fmt"
	"net/netip"
	"regexp"
	"slices"
	"strings"
)

// This file tells values from column names, so that a table without a header does not lose its first row.

// detection is a version of the rules that find a table's header. The header decides which lines are
// jobs, so a change of these rules needs a new version, and a resumed run the one that began it.
type detection uint8

const (
	withIDs    detection = iota
	withoutIDs           // only numbers, dates, URLs and email addresses are data
)

// These read-only patterns match a whole cell, except for embeddedID, digitRun, digitThenLetter
// and nameWord.
var (
	numeric = regexp.MustCompile(`^[-+]?[0-9][-0-9.,:/ ]*$`) // a number, date or time
	// exported matches a hash, a ULID, a MAC address, an ARN, a timestamp, and the NULL of a database.
	exported = regexp.MustCompile(`^(?i:(0x|\\x)?[0-9a-f]{16,}|([0-9a-f]{2}[-:]){5,7}[0-9a-f]{2}|([0-9a-f]{4}\.){2}[0-9a-f]{4}|arn(:[^:]*){4}:.+|` +
		`0[0-9a-hjkmnp-tv-z]{25}|\d{4}-\d\d-\d\d[T ]\d\d:\d\d[-+:.,0-9 ]*(Z|UTC)?)$|^\\N$`)
	// embeddedID finds a UUID, an ObjectId or a long hash.
	embeddedID = regexp.MustCompile(`(?i)[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}|[0-9a-f]{24}`)
	prefixedID = regexp.MustCompile(`^([a-z]+_(?:test_|live_)?)([0-9A-Za-z]{14,})$`) // as Stripe's
	withYear   = regexp.MustCompile(`^\D+(19|20)\d\d\D*$`)
	nameWord   = regexp.MustCompile(`(ID|Id|[-_]id)s?$|(?i:(uid|key|sum|ref|sku|url)s?$|` +
		`uuid|guid|hash|digest|token|code|name|number|value|user|account|customer|order)`)
	shortHex        = regexp.MustCompile(`^[0-9a-fA-F]{7,}$`)
	token           = regexp.MustCompile(`^[-\w+/=]{10,}$`)
	digitRun        = regexp.MustCompile(`\d+`)
	digitThenLetter = regexp.MustCompile(`\d[A-Za-z]`)
)

// isData reports whether v is unlikely to be a column name: a number, date, URL or email address.
func isData(v string) bool {
	at := strings.IndexByte(v, '@')
	isEmail := at > 0 && strings.Contains(v[at:], ".")
	return numeric.MatchString(v) || strings.Contains(v, "://") || isEmail
}

func (d detection) isData(v string) bool {
	if isData(v) {
		return true
	}
	return d == withIDs && isID(v)
}

// isID reports whether v is an id, or another value of an export, whatever stands below it.
func isID(v string) bool {
	address, _, _ := strings.Cut(v, "/")
	_, err := netip.ParseAddr(address)
	isIP := err == nil && digitRun.MatchString(address)
	return isIP || exported.MatchString(v) || embeddedID.MatchString(v)
}

// dataCells returns the cells of a header that look like data, by themselves or because they resemble
// most values below them.
func (d detection) dataCells(header []string, below []sampleRow) (cells []string) {
	for i, cell := range header {
		column := columnOf(below, i)
		fitsColumn := d == withIDs && 2*count(column, func(v string) bool { return areSimilarIDs(cell, v) }) > len(column)
		if fitsColumn || d.isData(cell) {
			cells = append(cells, cell)
		}
	}
	return cells
}

// areSimilarIDs reports whether a header's cell a and a value b below it seem to be different ids of one
// kind. Such an id alone cannot be told from a name like sha256 or col_1.
func areSimilarIDs(a, b string) bool {
	switch {
	case a == b:
		return false
	case digitRun.ReplaceAllString(a, "0") == digitRun.ReplaceAllString(b, "0"): // ORD-999 and ORD-1000
		return true
	case shapeOf(a) == shapeOf(b) && strings.Contains(shapeOf(a), "0000"): // AB-1234 and XY-9876
		return !withYear.MatchString(a)
	case arePrefixedIDs(a, b):
		return true
	case len(a) != len(b) || !looksRandom(a) || !looksRandom(b):
		return false
	}
	sharesPrefix := a[:2] == b[:2]
	return sharesPrefix || shortHex.MatchString(a) || !isName(a)
}

// arePrefixedIDs reports whether a and b are ids such as cus_NffrFeUfNV2Hib, whose lengths vary.
func arePrefixedIDs(a, b string) bool {
	x, y := prefixedID.FindStringSubmatch(a), prefixedID.FindStringSubmatch(b)
	if x == nil || y == nil || !looksRandom(y[2]) {
		return false
	}
	isRandom := looksRandom(x[2]) && !isName(x[2])
	return x[1] == y[1] || isRandom
}

// isName reports whether v reads like CustomerUUID or md5checksum. It looks for known words, because
// many random ids can be split into something like words, and a wrong guess loses a row.
func isName(v string) bool {
	return nameWord.MatchString(v) && len(digitRun.FindAllString(v, 2)) < 2
}

// shapeOf replaces each ASCII digit, capital and small letter with the first of its class.
func shapeOf(v string) string {
	return strings.Map(func(c rune) rune {
		switch {
		case c >= '0' && c <= '9':
			return '0'
		case c >= 'A' && c <= 'Z':
			return 'A'
		case c >= 'a' && c <= 'z':
			return 'a'
		}
		return c
	}, v)
}

// looksRandom reports whether v could be a short hash, or a generated id such as a KSUID or a Nano ID.
func looksRandom(v string) bool {
	shape := shapeOf(v)
	mixedCase := strings.Count(shape, "A") >= 4 && strings.Contains(shape, "a")
	mixed := mixedCase || digitThenLetter.MatchString(v)
	isHash, isToken := shortHex.MatchString(v) && strings.Contains(shape, "0"), token.MatchString(v) && mixed
	return isHash || isToken
}

// warnIfOnlyLineIsID reports a detected header that could be an id, and has no row to compare it with.
func (t *table) warnIfOnlyLineIsID() {
	top := &t.top
	couldBeID := func(v string) bool { return len(v) >= 16 && digitRun.MatchString(v) && !strings.Contains(v, " ") }
	if top.hasRows || top.given || top.isData || t.o.Resumed || !slices.ContainsFunc(top.names, couldBeID) {
		return
	}
	top.isData = true
	t.o.Notice(fmt.Sprintf("the table's only line (%.60q) was taken for the header, so it is not sent; "+
		"if the table has no header, name its columns with --columns", strings.Join(top.names, string(t.delimiter))))
}

// warnIfHeaderIsData reports a header that seems to be a row, and is used because the user or a state
// file has chosen it.
func (t *table) warnIfHeaderIsData(below []sampleRow) {
	top := &t.top
	chosen := top.given || t.o.Resumed
	if !chosen || top.isData {
		return
	}
	data := len(withIDs.dataCells(top.names, below))
	partly := data < count(top.names, func(name string) bool { return name != "" })
	trusted := top.given && partly
	if data == 0 || trusted {
		return
	}
	top.isData = true
	row := fmt.Sprintf("line %d (%.60q) looks like data", top.line, strings.Join(top.names, string(t.delimiter)))
	if !t.o.Resumed {
		t.o.Notice(row + ", but --header-line makes it the header, so it is not sent; if the table has no header, use --columns instead, " +
			"or if other rows were already sent, submit only that row from a file of its own")
		return
	}
	var above string
	if top.line > 1 {
		above = ", like any row above it"
	}
	t.o.Notice(row + ", but the state was begun with it as the header, so this first row was never sent and needs a file of its own, " +
		"with --columns" + above + "; keep the state, since deleting it would repeat every job")
}
