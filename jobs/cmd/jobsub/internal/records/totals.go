package records

import (
	"bytes"
	"math"
	"unicode"
	"unicode/utf8"
)

// This file recognizes a row of totals by its numbers, whatever its label.

// amount is the value of a cell, if its decimal separator is the point, and if it is the comma.
type amount struct{ point, comma float64 }

// number is a cell that may hold a number.
type number struct {
	amount
	digits uint64 // without sign and separators
	ok     bool
}

// maxDigits is the most digits that fit number.digits.
const maxDigits = 19

// parse reads a number, which may have separators, and a currency or percent sign. It runs for every cell,
// and rejects most text at its first byte.
func (n *number) parse(cell []byte) {
	n.ok = false
	var digits uint64
	count := 0
	point, comma := maxDigits, maxDigits // the count before each separator
	sign := 1.0
	for i := 0; i < len(cell); i++ {
		switch c := cell[i]; {
		case c-'0' <= 9:
			digits = 10*digits + uint64(c-'0')
			count++
		case c == '.':
			point = count
		case c == ',':
			comma = count
		case c == '-' && count == 0:
			sign = -1
		case c == ' ', c == '\'', c == '$', c == '%':
		case c < utf8.RuneSelf:
			return
		default:
			r, size := utf8.DecodeRune(cell[i:])
			if !unicode.In(r, unicode.Sc, unicode.Zs) {
				return
			}
			i += size - 1
		}
	}
	if count == 0 || count > maxDigits {
		return
	}

	value := sign * float64(digits)
	*n = number{amount{value, value}, digits, true}
	if point < count {
		n.point /= math.Pow10(count - point)
	}
	if comma < count {
		n.comma /= math.Pow10(count - comma)
	}
}

// columnSum describes a column in the rows of data so far.
type columnSum struct {
	sum      amount
	addends  int // the numbers other than 0
	negative bool
	doubles  bool // the latest number was the sum of those above it, as in 1, 1, 2, 4
	hasGap   bool // a cell was empty
	hasWord  bool // a cell was neither empty nor a number
}

// equals reports whether a is the sum of several numbers of the column.
func (c *columnSum) equals(a amount) bool {
	return c.addends >= 2 && (near(a.point, c.sum.point) || near(a.comma, c.sum.comma))
}

func near(a, b float64) bool { return math.Abs(a-b) < 1e-12*math.Abs(a) }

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

// addUp adds the current row to the sums of its columns, unless it seems to be their total. It reports that.
func (t *table) addUp() (isTotal bool) {
	cells := t.fields[:min(len(t.fields), len(t.sums))]
	anySum := false
	for i, cell := range cells {
		n := &t.numbers[i]
		n.parse(cell)
		anySum = anySum || n.ok && t.sums[i].equals(n.amount)
	}
	if anySum && t.isTotal(cells) {
		return true
	}

	for i, cell := range cells {
		switch c, n := &t.sums[i], &t.numbers[i]; {
		case len(cell) == 0:
			c.hasGap = true
		case !n.ok:
			c.hasWord = true
		case n.digits > 0:
			c.doubles = anySum && c.addends > 2 && c.equals(n.amount)
			c.sum.point += n.point
			c.sum.comma += n.comma
			c.addends++
			c.negative = c.negative || n.point < 0
		}
	}
	return false
}

// isTotal judges a row in which a number is the sum of its column. That alone proves little, since 3 follows
// 1 and 2. So the row must begin unlike the others, or be the last one and match too well for chance.
func (t *table) isTotal(cells [][]byte) bool {
	var points, addends, others int
	var hasNumber, hasLabel, hasUsualWord, beginsUnlike bool
	for i, cell := range cells {
		switch c, n := &t.sums[i], t.numbers[i]; {
		case n.ok && c.equals(n.amount):
			points += c.evidence(n.digits)
			addends = max(addends, c.addends)
		case n.ok && n.digits > 0:
			others++
		case n.ok:
		case isData(string(bytes.TrimSpace(cell))):
			others++
		case len(cell) == 0:
			hasLabel = true
			beginsUnlike = beginsUnlike || !hasNumber && !c.hasGap
		case !c.hasWord && c.addends > 0, t.kinds.holdsData(i):
			hasLabel = true
			beginsUnlike = beginsUnlike || !hasNumber && !noValue.Match(cell)
		default:
			hasLabel, hasUsualWord = true, true
		}
		hasNumber = hasNumber || t.numbers[i].ok || others > 0
	}

	const enough, perOther = 2, 3
	if beginsUnlike { // as any row may whose first cell is optional, so its other values count against it
		if hasUsualWord {
			others++
		}
		return points >= enough*max(others, 1) || (points > 0 || others == 0) && t.isLast()
	}
	if !hasLabel {
		others++
	}
	return addends >= 3 && points >= enough+perOther*others && t.isLast()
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
