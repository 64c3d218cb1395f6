package records

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"unicode/utf8"
)

// This file reads a table without a header. TableOptions.Columns supplies the column names.

// SplitColumns returns the names in a comma-separated list, without the spaces around them.
func SplitColumns(list string) ([]string, error) {
	names := strings.Split(list, ",")
	for i, name := range names {
		names[i] = strings.TrimSpace(name)
		switch {
		case names[i] == "" || !utf8.ValidString(name):
			return nil, errors.New("want a name for each column, separated by commas, such as id,email")
		case slices.Contains(names[:i], names[i]):
			return nil, fmt.Errorf("the name %.40q appears twice", names[i])
		}
	}
	return names, nil
}

func newHeaderless(in io.Reader, o TableOptions) (Reader, error) {
	s := newSampler(in)
	first, candidates := s.candidates(o.Delimiter)
	var err error
	switch {
	case len(candidates) == 1:
		o.Delimiter = candidates[0]
	case len(o.Columns) == 1:
		o.Delimiter = o.loneDelimiter(s, candidates)
	default:
		o.Delimiter, err = o.fitDelimiter(s, candidates)
	}
	if err != nil {
		return nil, err
	}
	t := &table{rows: newRows(s.all(), o.Delimiter, o.Limit), o: o, named: len(o.Columns), top: headerCheck{done: true}}
	t.noSum, t.noHeader = o.NoSum, true
	t.crIsLF, t.keepCRLF = o.CRIsLF, o.KeepCRLF
	t.onEmpty, t.oneColumn = o.Empty, t.named == 1
	var names [][]byte
	for _, name := range o.Columns {
		names = append(names, []byte(name))
	}
	if err := t.useNames(names); err != nil {
		return nil, err
	}
	if err := t.skipTo(first); err != nil {
		return nil, err
	}
	return t, nil
}

// fitDelimiter returns the candidate that splits the most rows. Whether the number of fields matches
// Columns only breaks ties. Otherwise a list with too few names would select a character that is
// part of a value.
func (o *TableOptions) fitDelimiter(s *sampler, candidates []byte) (best byte, _ error) {
	var top []int
	var rival byte
	for _, d := range candidates {
		sample := readSample(s.rewind(), d, 1)
		fits := func(r sampleRow) bool { return r.fields >= len(o.Columns) && len(r.values) <= len(o.Columns) }
		rank := []int{count(sample, isSplit), 0, count(sample, fits)}
		if o.PreferTab && d == '\t' {
			rank[1] = 1
		}
		switch order := slices.Compare(rank, top); {
		case order > 0:
			top, best = rank, d
			rival = 0
		case order == 0 && rank[0] > 0:
			rival = d
		}
	}
	if rival != 0 {
		return 0, ambiguousDelimiter(best, rival)
	}
	return best, nil
}

// loneDelimiter returns the delimiter of a table with one column, in which there is nothing to detect.
// It warns if a CSV file seems to have more columns.
func (o *TableOptions) loneDelimiter(s *sampler, candidates []byte) byte {
	if o.PreferTab {
		return '\t'
	}
	for _, d := range candidates {
		sample := readSample(s.rewind(), d, 1)
		if d != ',' && len(sample) > 0 && count(sample, isSplit) == len(sample) {
			o.Notice(fmt.Sprintf("each of the first rows has a %q, which stays in the value, since --columns has one name; "+
				"if it separates columns, name them all; otherwise --delimiter , confirms this", d))
			break
		}
	}
	return ','
}

// checkHeaderless strips a BOM from the current row of a table without a header. It warns if the row
// has a space after each delimiter.
func (t *table) checkHeaderless() {
	t.fields[0] = bytes.TrimPrefix(t.fields[0], []byte("\ufeff")) // concatenated files may each have a BOM
	if !t.begun && t.line >= t.o.FromLine && isPadded(t.fields, t.named) {
		t.o.Notice(fmt.Sprintf("line %d has a space after each delimiter; such spaces stay in the values of a table without a header", t.line))
	}
}

// mayBeTitle reports whether the current row has a phrase in its first cell and nothing in the others,
// above a row that begins with a value.
func (t *table) mayBeTitle() bool {
	first := string(bytes.TrimSpace(t.fields[0]))
	alone := t.named > 1 && !t.ragged() && width(t.fields) == 1
	if !alone || !strings.Contains(first, " ") || withIDs.isData(first) {
		return false
	}
	below, _, _ := bytes.Cut(t.nextLine(), []byte{t.delimiter})
	return kindOf(below) == value
}
