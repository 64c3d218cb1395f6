package rowtemplate

import (
	"bytes"
	"errors"

	"github.com/fdengine/fullduplex/internal/jsontext"
	"github.com/fdengine/fullduplex/jobs/cmd/jobsub/internal/records"
)

var (
	errEmpty    = errors.New("want a value; with a ? after the type, an empty cell is null")
	errInt      = errors.New("want an int in plain digits, without a fraction, an exponent or thousands separators")
	errNumber   = errors.New("want a number such as 1234.5, without a decimal comma, thousands separators or a unit")
	errGrouped  = errors.New("in a table with semicolons the point may separate thousands: remove it, or if it is a decimal point, use the type json")
	errTooLarge = errors.New("the number is too large")
	errBool     = errors.New("want a bool: true, t, yes, y or 1, or false, f, no, n or 0")
	errJSON     = errors.New("want one JSON value")
)

// converter appends a cell as one JSON value. The cell is trimmed and not empty.
type converter func(dst, cell []byte) ([]byte, error)

// converters holds the types by name. It is read-only.
var converters = map[string]converter{"int": appendInt, "number": appendNumber, "bool": appendBool, "json": appendJSON}

func (s *slot) append(dst, cell []byte) ([]byte, error) {
	if s.convert == nil {
		return s.appendText(dst, cell), nil
	}
	cell = bytes.TrimSpace(cell)
	switch {
	case len(cell) > 0:
		return s.convert(dst, cell)
	case s.optional:
		return append(dst, "null"...), nil
	}
	return dst, errEmpty
}

func (s *slot) appendText(dst, cell []byte) []byte {
	switch {
	case !s.optional:
		return records.AppendEscaped(dst, cell)
	case len(cell) == 0:
		return append(dst, "null"...)
	}
	return append(records.AppendEscaped(append(dst, '"'), cell), '"')
}

// decimal is a number as it is written. It is never converted, so it keeps all its digits.
type decimal struct {
	negative        bool
	whole, fraction []byte // digits; one of them may be empty
	exponent        []byte // with its letter and sign; may be empty
}

func parseDecimal(text []byte) (d decimal, ok bool) {
	d.negative = text[0] == '-'
	d.whole, text = cutDigits(skipSign(text))
	if len(text) > 0 && text[0] == '.' {
		d.fraction, text = cutDigits(text[1:])
	}
	if len(text) > 0 && text[0]|0x20 == 'e' {
		digits, rest := cutDigits(skipSign(text[1:]))
		if len(digits) == 0 {
			return d, false
		}
		d.exponent, text = text, rest
	}
	return d, len(text) == 0 && len(d.whole)+len(d.fraction) > 0
}

func skipSign(text []byte) []byte {
	if len(text) == 0 || text[0] != '-' && text[0] != '+' {
		return text
	}
	return text[1:]
}

func cutDigits(text []byte) (digits, rest []byte) {
	n := 0
	for n < len(text) && text[n]-'0' <= 9 {
		n++
	}
	return text[:n], text[n:]
}

func trimZeros(digits []byte) []byte { return bytes.TrimLeft(digits, "0") }

// appendWhole appends the sign and the digits before the point.
func (d *decimal) appendWhole(dst []byte) []byte {
	if d.negative {
		dst = append(dst, '-')
	}
	if digits := trimZeros(d.whole); len(digits) > 0 {
		return append(dst, digits...)
	}
	return append(dst, '0')
}

// mayBeGrouped reports whether the point could separate thousands, as in 1.000.
func (d *decimal) mayBeGrouped() bool {
	return len(d.fraction) == 3 && len(d.whole) >= 1 && len(d.whole) <= 3 && d.whole[0] != '0'
}

// appendInt refuses an exponent, because a spreadsheet that writes one has usually dropped digits.
func appendInt(dst, cell []byte) ([]byte, error) {
	d, ok := parseDecimal(cell)
	if !ok || len(d.exponent) > 0 || len(trimZeros(d.fraction)) > 0 || d.mayBeGrouped() {
		return dst, errInt
	}
	d.negative = d.negative && len(trimZeros(d.whole)) > 0
	return d.appendWhole(dst), nil
}

// maxFiniteDigits is how many digits a number without an exponent can have, and surely fit a float64.
const maxFiniteDigits = 308

func appendNumber(dst, cell []byte) ([]byte, error) {
	d, ok := parseDecimal(cell)
	if !ok {
		return dst, errNumber
	}
	start := len(dst)
	dst = d.appendWhole(dst)
	if len(d.fraction) > 0 {
		dst = append(append(dst, '.'), d.fraction...)
	}
	dst = append(dst, d.exponent...)
	if mayOverflow := len(d.exponent) > 0 || len(cell) > maxFiniteDigits; mayOverflow && jsontext.HasInfiniteNumber(dst[start:]) {
		return dst, errTooLarge
	}
	return dst, nil
}

// appendUngroupedNumber is appendNumber for a table with semicolons, which spreadsheets write where the
// comma is the decimal mark.
func appendUngroupedNumber(dst, cell []byte) ([]byte, error) {
	if d, ok := parseDecimal(cell); ok && len(d.exponent) == 0 && d.mayBeGrouped() {
		return dst, errGrouped
	}
	return appendNumber(dst, cell)
}

func appendBool(dst, cell []byte) ([]byte, error) {
	var lower [len("false")]byte
	if len(cell) > len(lower) {
		return dst, errBool
	}
	for i, c := range cell {
		if 'A' <= c && c <= 'Z' {
			c += 'a' - 'A'
		}
		lower[i] = c
	}
	switch string(lower[:len(cell)]) {
	case "true", "t", "yes", "y", "1":
		return append(dst, "true"...), nil
	case "false", "f", "no", "n", "0":
		return append(dst, "false"...), nil
	}
	return dst, errBool
}

// appendJSON drops insignificant white space, so that the payload stays on one line.
func appendJSON(dst, cell []byte) ([]byte, error) {
	if jsontext.Check(cell) != nil {
		return dst, errJSON
	}
	start, quoted := 0, false
	for i := 0; i < len(cell); i++ {
		switch c := cell[i]; {
		case c == '\\':
			i++
		case c == '"':
			quoted = !quoted
		case c <= ' ' && !quoted:
			dst, start = append(dst, cell[start:i]...), i+1
		}
	}
	return append(dst, cell[start:]...), nil
}
