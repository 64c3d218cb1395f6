package records

import (
	"bytes"
	"slices"
	"strings"
)

// This file recognizes a header with other names below rows of data, as where two exports were joined.

// kind is what every cell of a column has been so far, apart from missing values.
type kind uint8

const (
	unseen kind = iota
	data        // see isData
	values      // see isValue
	words
)

// columnKinds learns the kinds of the columns from the first rows. After those it only notices words.
type columnKinds struct {
	kinds []kind
	rows  int
}

func (k *columnKinds) holdsData(column int) bool { return k.kinds[column] == data }

var digitOrAt = byteSet{'0': true, '1': true, '2': true, '3': true, '4': true, '5': true, '6': true, '7': true, '8': true, '9': true, '@': true}

func mayBeValue(cell []byte) bool {
	return slices.ContainsFunc(cell, func(c byte) bool { return digitOrAt[c] })
}

// isLaterHeader reports whether the current row seems to name the columns anew. Otherwise it learns from it.
func (t *table) isLaterHeader() bool {
	k := &t.kinds
	cells := t.fields[:min(len(t.fields), len(k.kinds))]
	if k.rows >= sampleRows {
		if at := slices.Index(k.kinds, data); at < 0 || at >= len(cells) || len(cells[at]) == 0 || mayBeValue(cells[at]) {
			return false
		}
	}

	row := trimmed(cells)
	if k.rows >= 2 && t.namesColumns(row) {
		return true
	}
	k.rows++
	for i, cell := range row {
		switch {
		case k.kinds[i] == words, k.rows <= sampleRows && noValue.MatchString(cell):
		case isData(cell):
			k.kinds[i] = max(k.kinds[i], data)
		case isValue(cell):
			k.kinds[i] = values
		case cell != "":
			k.kinds[i] = words
		}
	}
	return false
}

// namesColumns reports whether row has different names in all columns, and a row of data below it. Tables
// have an odd word among their numbers, so one is not enough, unless the row has a name of the real header,
// or lacks its id. If the odd word is the one in place of the id, the row must also have a usual name.
func (t *table) namesColumns(row []string) bool {
	if len(row) != t.named || t.named < 2 {
		return false
	}

	var amongData int
	var keepsName, hasLabel bool
	seen := map[string]bool{}
	for i, cell := range row {
		name := strings.ToLower(cell)
		if seen[name] || !mayBeName(cell) {
			return false
		}
		seen[name] = true

		keepsName = keepsName || bytes.EqualFold([]byte(cell), t.header[i])
		hasLabel = hasLabel || isLabel(cell, string(t.header[i]))
		if t.kinds.holdsData(i) && !isValue(cell) {
			amongData++
		}
	}

	lacksID := t.kinds.kinds[0] != words && t.kinds.kinds[0] != unseen && !isValue(row[0])
	supported := amongData > 1 || amongData == 1 && (keepsName || lacksID && (hasLabel || !t.kinds.holdsData(0)))
	return supported && mayBeValue(t.nextLine())
}

func mayBeName(cell string) bool {
	const maxWords = 5
	return !isData(cell) && !noValue.MatchString(cell) && len(wordsOf(cell)) <= maxWords
}
