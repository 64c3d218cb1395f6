package records

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"unicode/utf8"
)

// This file decides whether the options confirm a header, and shows the user an unconfirmed header.

// HeaderOptions say how a header is chosen and shown.
//
// A column that has no name in the header is called column_N. With args=list, a row that has a
// value in it fails. The remedy is to name the column.
//
// A table is rejected if two columns have the same name, so one must be renamed.
type HeaderOptions struct {
	// Choice, if positive, overrides header detection. It is a 1-based index into the rows that
	// could be the header. A resumed run tries each value until the checksum matches or ErrNoChoice
	// is returned.
	Choice int
	Show   bool // report an unconfirmed header even if it is evident from the values below it
	DryRun bool // no job is sent, so a notice may suggest changing the layout
}

// ErrNoChoice means that a table has fewer possible headers than HeaderOptions.Choice.
var ErrNoChoice = errors.New("no further line can be the header")

// MaxHeaderChoice is the upper bound on HeaderOptions.Choice for any table.
const MaxHeaderChoice = sampleRows

// namedColumns returns the names by which the options may refer to columns.
func (o *TableOptions) namedColumns() []string {
	names := []string{o.IDColumn, o.QueueColumn, o.DueColumn}
	if o.Payload != nil {
		_, _ = o.Payload(func(name string) (int, error) { // fail, to get names with and without :text
			names = append(names, name)
			return 0, errNoColumn
		}, o.Delimiter)
	}
	return names
}

// confirms reports whether an option refers to a cell of row as a column name. Cells that look like
// data are ignored: with --id-column 1, the user may mean the first column.
func (o *TableOptions) confirms(row sampleRow) bool {
	names := o.namedColumns()
	return slices.ContainsFunc(row.values, func(cell string) bool {
		if o.Windows1252 {
			cell = string(appendWindows1252(nil, []byte(cell)))
		}
		return confirmedBy(names, cell)
	})
}

func confirmedBy(names []string, cell string) bool {
	return !isData(cell) && !isNumberOrDate(cell) && slices.ContainsFunc(names, sampleRow{values: []string{cell}}.has)
}

// possibleHeaders returns every row that any release may have detected as the header, judging each
// row only by the shape of the rows above it. A change must never remove a candidate, since existing
// state files depend on them. Each candidate costs a resumed run one pass over an input that does
// not match its state, so ordinary data rows are left out.
func possibleHeaders(sample []sampleRow) (rows []sampleRow) {
	oneColumn := score(sample) == 0
	mayBeTitle := func(r sampleRow) bool {
		sparse := !oneColumn && r.filled() <= 1
		return sparse || r.isComment()
	}
	for i, row := range sample {
		belowTitles := count(sample[:i], mayBeTitle) == i
		beginsWiderTable := i > 0 && row.afterGap && len(row.values) > len(sample[i-1].values)
		nearTop := oneColumn && i < 3
		if belowTitles || beginsWiderTable || nearTop {
			rows = append(rows, row)
		}
	}
	return rows
}

// headerHasData reports whether a cell of the header looks like data, other than one that confirms it.
func (t *table) headerHasData(below []sampleRow) bool {
	likeColumn := withIDs.dataCells(t.top.names, below)
	return slices.ContainsFunc(t.top.names, func(cell string) bool {
		data := withIDs.isData(cell) || slices.Contains(likeColumn, cell)
		return data && !confirmedBy(t.o.namedColumns(), cell)
	})
}

// showHeader tells the user about a detected header, so that a data row mistaken for it is not
// dropped silently. A confirming name is not enough beside data, since a value may equal a name.
//
// --header-line hides the notice. --quiet and --json hide it only if the row is clearly a header,
// with a name above a column of numbers, dates or ids. If an option names one of the columns, the
// notice appears only if another cell looks like data, and --quiet and --json do not hide it.
func (t *table) showHeader() {
	top := &t.top
	needless := top.evident && !t.o.Header.Show
	if top.confirmed {
		needless = !top.hasData
	}
	if top.given || top.isData || needless {
		return
	}
	advice := "submit it from a file of its own, below a header" // --columns would repeat the other jobs
	if t.o.Header.DryRun && !t.o.Resumed {
		advice = "name the columns with --columns"
	}
	const maxShown = 200
	names := strings.Join(top.names, string(t.delimiter))
	shown := fmt.Sprintf("%.*q", maxShown, names)
	if utf8.RuneCountInString(names) > maxShown {
		shown += "..."
	}
	t.o.Notice(fmt.Sprintf("the header is line %d: %s (if that is data, %s)", top.line, shown, advice))
}

// warnIfHeaderIsData warns if the header looks like a data row but is used anyway, because the user
// or a state file has chosen it.
func (t *table) warnIfHeaderIsData(below []sampleRow) {
	top := &t.top
	chosen := top.given || t.o.Resumed
	if !chosen || top.confirmed || top.isData {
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
