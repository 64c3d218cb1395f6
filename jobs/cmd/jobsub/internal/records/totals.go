package records

import (
	"math"
	"regexp"
	"strings"
	"unicode/utf8"
)

// This file recognizes a row of totals.

// number is the value of a cell, or zero if it is no number.
type number struct {
	value  float64
	digits uint64 // without sign and separators
}

// parseNumber skips currency signs. The last point or comma marks the decimals, unless three digits follow it.
func parseNumber(cell []byte) (n number) {
	sign, decimals := 1.0, -1
	for _, c := range cell {
		switch {
		case c-'0' <= 9 && n.digits < 1e18:
			n.digits = 10*n.digits + uint64(c-'0')
			if decimals >= 0 {
				decimals++
			}
		case c == '.', c == ',':
			decimals = 0
		case c == '-' && n.digits == 0:
			sign = -1
		case c < utf8.RuneSelf && c != ' ' && c != '\'' && c != '$' && c != '%':
			return number{}
		}
	}

	n.value = sign * float64(n.digits)
	if decimals > 0 && decimals != 3 {
		n.value /= math.Pow10(decimals)
	}
	return n
}

// columnSum describes the numbers of a column in the rows of data so far.
type columnSum struct {
	sum, group float64 // of all rows, and of those since the last total
	addends    int     // the numbers other than 0
	negative   bool
	doubles    bool // the latest number was the sum of those above it, as in 1, 1, 2, 4
}

func (c *columnSum) add(n number) {
	if n.value != 0 {
		c.doubles = c.addends > 2 && n.value == c.sum
		c.negative = c.negative || n.value < 0
		c.sum += n.value
		c.group += n.value
		c.addends++
	}
}

// equals reports whether n is a sum of the column. If it has several numbers, n may be off by that share.
func (c *columnSum) equals(n number, share float64) bool {
	if c.addends < 2 {
		share = 0
	}
	limit := (share + 1e-12) * math.Abs(n.value)
	return math.Abs(n.value-c.sum) < limit || math.Abs(n.value-c.group) < limit
}

// evidence grows as it becomes less likely that a number with these digits equals the sum by chance. Each
// point stands for a factor of about ten. Numbers of both signs often return to a small sum.
func (c *columnSum) evidence(digits uint64) (points int) {
	if c.doubles {
		return 0
	}
	if !c.negative {
		points = min(c.addends-2, 2)
	}
	if digits < 10 {
		return min(points, 1)
	}

	for digits%10 == 0 {
		digits /= 10
	}
	return points + int(math.Log10(float64(digits)))
}

// isTotal reports whether the current row seems to sum the rows above it. If so, it ends their group.
func (t *table) isTotal() bool {
	const rounding = 0.005
	var hasSum, hasLabel bool
	for i, cell := range t.cells() {
		hasLabel = hasLabel || t.numbers[i].digits == 0 && isTotalLabel(cell)
		hasSum = hasSum || t.numbers[i].digits > 0 && t.sums[i].equals(t.numbers[i], rounding)
	}

	isTotal := hasSum && t.hasUnlikelySums()
	if !isTotal && hasLabel && (hasSum || t.dataRows >= minEvidence) {
		isTotal = isLabeledTotal(sampleRow{values: trimmed(t.fields)}, t.kinds, hasSum)
	}
	for i := 0; isTotal && i < len(t.sums); i++ {
		t.sums[i].group = 0
	}
	return isTotal
}

// hasUnlikelySums judges a row by its numbers, whatever its label. A sum alone proves little, since 3 follows
// 1 and 2. So the row must begin unlike the others, or be the last one and match too well for chance.
func (t *table) hasUnlikelySums() bool {
	var points, addends, words, values int // the last two count cells that any row could have
	for i, cell := range t.cells() {
		c, n := &t.sums[i], t.numbers[i]
		switch k := kindOf(cell); {
		case c.addends >= 2 && c.equals(n, 0):
			points += c.evidence(n.digits)
			addends = max(addends, c.addends)
		case k == word && !t.kinds[i].holdsValues():
			words = 1
		case k == value && string(cell) != "0":
			values++
		}
	}

	if others := words + values; addends > 0 && t.kinds[0].rulesOut(kindOf(t.fields[0])) {
		return points >= 2*max(others, 1) || (points > 0 || others == 0) && t.isLast()
	}
	return addends >= 3 && words > 0 && points >= 2+3*values && t.isLast()
}

// totalLabel never decides alone, since Total is also a company, and Sum a name. It is read-only.
var totalLabel = regexp.MustCompile(`^(?i:(grand |sub-?)?totals?|sum):? *$`)

// isTotalLabel runs for every cell, so it rules out most by their first and last byte.
func isTotalLabel(v []byte) bool {
	const lower = 0x20
	mayBegin := len(v) > 0 && len(v) <= 16 && (v[0]|lower == 't' || v[0]|lower == 's' || v[0]|lower == 'g')
	return mayBegin && strings.IndexByte("lsm: ", v[len(v)-1]|lower) >= 0 && totalLabel.Match(v)
}

// isLabeledTotal reports whether the only word of row is a label of totals, and row has a sum or begins unlike
// the others. Then it need not add up, since it may cover rows below it, or in another file.
func isLabeledTotal(row sampleRow, kinds []kind, hasSum bool) bool {
	var hasLabel, hasValue, unlike bool
	for i, column := range kinds {
		cell := []byte(row.cell(i))
		k := kindOf(cell)
		if k == word && !isTotalLabel(cell) {
			return false
		}
		hasLabel = hasLabel || k == word
		hasValue = hasValue || k == value
		unlike = unlike || !hasValue && column.rulesOut(k)
	}
	return hasLabel && hasValue && (hasSum || unlike)
}

// isLast reports whether the current row ends the input, or may have done so when it was excused.
func (t *table) isLast() bool {
	return t.o.Excused != nil && t.o.Excused(t.line) || t.nextLine() == nil
}

// nextLine returns the start of the next line that has a value, or nil at the end of the input. It may wait
// for that line.
func (t *table) nextLine() []byte {
	const limit = 4 << 10
	start := -1
	for n := 0; n < limit; n++ {
		c := t.peek(n)
		isBlank := c <= ' ' || c == t.delimiter || c == '"'
		switch {
		case start < 0 && c == 0:
			return nil
		case start < 0 && !isBlank:
			start = n
		case start >= 0 && (c == 0 || c == '\n' || c == '\r'):
			return t.block()[start:n]
		}
	}
	return t.block()[max(start, 0):limit]
}
