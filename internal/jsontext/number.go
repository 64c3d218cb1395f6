package jsontext

import (
	"math"
	"slices"
	"strconv"
)

// HasInfiniteNumber reports whether valid JSON has a number with a fraction or an exponent that is too
// large for a float64. Ruby and Python read it as infinity, but read an integer of any size exactly.
func HasInfiniteNumber(text []byte) bool {
	for len(text) > 0 {
		switch c := text[0]; {
		case c == '"':
			text, _ = skipString(text[1:])
		case '0' <= c && c <= '9':
			rest, _ := skipNumber(text)
			if isInfinite(text[:len(text)-len(rest)]) {
				return true
			}
			text = rest
		default:
			text = text[1:]
		}
	}
	return false
}

// maxNumber is the length in bytes of the longest number that is read reliably. Ruby cuts an exponent
// to 19,999, which may then no longer make up for the digits.
const maxNumber = 19_000

func isInfinite(number []byte) bool {
	const finiteDigits = 308
	hasExponent := slices.ContainsFunc(number, func(c byte) bool { return c|0x20 == 'e' })
	if !hasExponent && (len(number) <= finiteDigits || !slices.Contains(number, '.')) {
		return false
	}
	f, _ := strconv.ParseFloat(string(number), 64)
	return math.IsInf(f, 0) || len(number) > maxNumber
}
