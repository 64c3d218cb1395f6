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

const uuid = `[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}`

// These read-only patterns match a whole cell.
var (
	numeric = regexp.MustCompile(`^[-+]?[0-9][-0-9.,:/ ]*$`) // a number, date or time
	// wholeID matches a UUID, a hash, a ULID, a MAC address and an ARN.
	wholeID = regexp.MustCompile(`^(?i:\{?` + uuid + `\}?|(0x|\\x)?[0-9a-f]{16,}|0[0-9a-hjkmnp-tv-z]{25}|` +
		`([0-9a-f]{2}[-:]){5,7}[0-9a-f]{2}|([0-9a-f]{4}\.){2}[0-9a-f]{4}|arn(:[^:]*){4}:.+)$`)
	timestamp  = regexp.MustCompile(`^(?i:\d{4}-\d\d-\d\d([T ]\d\d:\d\d[-+:.,0-9 ]*(Z|UTC)?)?)$`)
	prefixedID = regexp.MustCompile(`^([a-z]+_(?:test_|live_)?)([0-9A-Za-z]{14,})$`) // as Stripe's
	withYear   = regexp.MustCompile(`^\D+(19|20)\d\d\D*$`)
	shortHex   = regexp.MustCompile(`^[0-9a-fA-F]{7,}$`)
	token      = regexp.MustCompile(`^[-\w+/=]{10,}$`)
	lowerWords = regexp.MustCompile(`^[a-z]{3,}(\d{1,3}[a-z]{3,})?$`) // as utf8content
)

// These read-only patterns match a part of a cell.
var (
	embeddedID = regexp.MustCompile(`(?i)` + uuid + `|[0-9a-f]{24}`) // a UUID, an ObjectId or a long hash
	nameWord   = regexp.MustCompile(`(ID|Id|[-_]id)s?$|(?i:(uid|key|sum|ref|sku|url)s?$|` +
		`uuid|guid|hash|digest|token|code|name|number|value|user|account|customer|order|ident|state)`)
	customField     = regexp.MustCompile(`^(?i:cf|(custom|field|attr|attribute|prop|property)s?|custom_?field)[-_. (]`)
	digitRun        = regexp.MustCompile(`\d+`)
	digitThenLetter = regexp.MustCompile(`\d[A-Za-z]`)
	wordOrNumber    = regexp.MustCompile(`[A-Z]+[a-z]*|[a-z]+|\d+`)
)

// isData reports whether v is unlikely to be a column name: a number, date, URL or email address.
func isData(v string) bool {
	at := strings.IndexByte(v, '@')
	isEmail := at > 0 && strings.Contains(v[at:], ".")
	return numeric.MatchString(v) || strings.Contains(v, "://") || isEmail
}

// isData reports whether v, in a row below the header, is a value of a kind that is seldom a name.
func (d detection) isData(v string) bool {
	if isData(v) {
		return true
	}
	return d == withIDs && holdsID(v)
}

// idForm is the form in which a cell holds an id.
type idForm uint8

const (
	noID      idForm = iota
	bareID           // the cell is an id or an address
	wrappedID        // the cell has other text too, as in user:UUID or field_UUID
	timeID           // the cell is a timestamp
)

func formOf(v string) idForm {
	address, _, _ := strings.Cut(v, "/")
	_, err := netip.ParseAddr(address)
	isIP := err == nil && digitRun.MatchString(address)
	switch {
	case isIP || wholeID.MatchString(v):
		return bareID
	case timestamp.MatchString(v):
		return timeID
	case embeddedID.MatchString(v):
		return wrappedID
	}
	return noID
}

func holdsID(v string) bool { return formOf(v) != noID }

// sameForm reports whether a and b hold ids in one form. Within other text, the character before the id
// must match too, because field_UUID can name a column of uploads/UUID.jpg.
func sameForm(a, b string) bool {
	form := formOf(a)
	if form == noID || form != formOf(b) {
		return false
	}
	return form != wrappedID || beforeID(a) == beforeID(b)
}

// beforeID returns the byte before the first id in v, or "" if v begins with that id.
func beforeID(v string) string {
	start := embeddedID.FindStringIndex(v)[0]
	return v[max(start-1, 0):start]
}

// aroundID returns the text around the ids in v.
func aroundID(v string) string { return embeddedID.ReplaceAllString(v, "") }

// evidence is the strength of the signs that a row is data, or that it is a header.
type evidence uint8

const (
	none evidence = iota
	weak
	fair
	strong
	decisive // only for data: a lost row is worse than a refused header
)

// dataCells returns the cells of a header that look like data. Names can hold ids too, as in pivot tables
// and custom fields, so an id counts only if the evidence for it exceeds that for a header.
func (d detection) dataCells(header []string, below []sampleRow) (cells []string) {
	if d == withoutIDs {
		return slices.DeleteFunc(slices.Clone(header), func(v string) bool { return !isData(v) })
	}
	below = slices.DeleteFunc(slices.Clone(below), func(r sampleRow) bool { return slices.Equal(r.values, header) })
	forHeader := none
	for i, cell := range header {
		forHeader = max(forHeader, evidenceOfName(cell, i, valuesOf(below, i)))
	}
	for i, cell := range header {
		if isData(cell) || cell == `\N` || evidenceOfID(cell, i, valuesOf(below, i)) > forHeader {
			cells = append(cells, cell)
		}
	}
	return cells
}

// isNull reports whether v stands for a missing value, also as database clients and pandas print one.
func isNull(v string) bool { return v == "NaT" || noValue.MatchString(strings.Trim(v, "()[]<>")) }

// valuesOf returns the cells of column i that have a value.
func valuesOf(rows []sampleRow, i int) []string { return slices.DeleteFunc(columnOf(rows, i), isNull) }

// evidenceOfID rates the signs that cell is a value of column i, whose other values are in column.
func evidenceOfID(cell string, i int, column []string) evidence {
	form := formOf(cell)
	isAlike := func(v string) bool { return sameForm(cell, v) || areSimilarIDs(cell, v) }
	isOtherID := func(v string) bool {
		if form == wrappedID {
			return formOf(v) == bareID || sameForm(cell, v)
		}
		return holdsID(v) || looksRandom(v)
	}
	abovePlainValues := len(column) > 0 && !slices.ContainsFunc(column, isOtherID)
	fitsColumn := 2*count(column, isAlike) > len(column)
	isID := form != noID || isGeneratedID(cell)
	if form == wrappedID { // field_UUID can name a column of option_UUID
		isID = slices.ContainsFunc(column, func(v string) bool { return aroundID(v) == aroundID(cell) })
	}
	switch {
	case fitsColumn && isID:
		return decisive
	case fitsColumn:
		return strong
	case isRowKey(cell, i):
		return fair
	case abovePlainValues, customField.MatchString(cell):
		return none
	// From here on, the column is empty or has other ids, and so decides nothing.
	case form == bareID, form == timeID:
		return fair
	case form == wrappedID, len(column) == 0 && isGeneratedID(cell):
		return weak
	}
	return none
}

// evidenceOfName rates the signs that cell is the name of column i, whose values are in column.
func evidenceOfName(cell string, i int, column []string) evidence {
	if isData(cell) || isNull(cell) || isRowKey(cell, i) {
		return none
	}
	readsAsLabel := func(v string) bool { return !isValue(v) && isLabel(v, "") }
	labeled := readsAsLabel(cell) && !slices.ContainsFunc(column, readsAsLabel)
	aboveData := len(column) > 0 && count(column, isData) == len(column) && !timestamp.MatchString(column[0])
	if !isValue(cell) { // a word also stands out from dates and ids
		aboveData = len(column) > 0 && count(column, withIDs.isData) == len(column)
	}
	switch {
	case labeled && aboveData:
		return strong
	case aboveData:
		return fair
	case labeled:
		return weak
	}
	return none
}

// isRowKey reports whether cell is an id in the first column, where even a pivot table has a name.
func isRowKey(cell string, i int) bool { return i == 0 && formOf(cell) == bareID }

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
	return sharesPrefix || shortHex.MatchString(a) || !isNameAbove(a, b)
}

// arePrefixedIDs reports whether a and b are ids such as cus_NffrFeUfNV2Hib, whose lengths vary.
func arePrefixedIDs(a, b string) bool {
	x, y := prefixedID.FindStringSubmatch(a), prefixedID.FindStringSubmatch(b)
	if x == nil || y == nil || !looksRandom(y[2]) {
		return false
	}
	samePrefix, isRandom := x[1] == y[1], looksRandom(x[2])
	if isNameAbove(x[2], y[2]) {
		return samePrefix && isRandom
	}
	return samePrefix || isRandom
}

// isNameAbove reports whether v is a name, although it resembles the random id below it. Plain words
// count only if the id has another alphabet, in which they would hardly occur by chance.
func isNameAbove(v, id string) bool {
	otherAlphabet := id != strings.ToLower(id) || shortHex.MatchString(id) != shortHex.MatchString(v)
	isWords := otherAlphabet && lowerWords.MatchString(v)
	return isWords || isName(v)
}

// isName reports whether v reads like CustomerUUID or md5checksum. It looks for known words, because
// many random ids can be split into something like words, and a wrong guess loses a row.
func isName(v string) bool {
	return nameWord.MatchString(v) && len(digitRun.FindAllString(v, 2)) < 2
}

// isGeneratedID reports whether v is long, and changes between digits and letters or between cases more
// often than words do.
func isGeneratedID(v string) bool {
	parts := len(wordOrNumber.FindAllString(v, -1))
	isOneWord := prefixedID.MatchString(v) || !strings.ContainsAny(v, "_-")
	return len(v) >= 16 && isOneWord && looksRandom(v) && !isName(v) && 3*parts >= len(v)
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
	t.o.Notice(row + ", but the state was begun with it as the header, so this first row was never sent; if it is data, it needs a file " +
		"of its own, with --columns" + above + "; keep the state, since deleting it would repeat every job")
}
