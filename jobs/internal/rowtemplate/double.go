package rowtemplate

import (
	"bytes"
	"math/big"

	tokens "github.com/go-json-experiment/json/jsontext"
)

// exactDigits is how many digits an integer can have, and surely fit a float64.
const exactDigits = 15

// InexactInteger returns the first integer in a payload of t that a float64 cannot hold, or "". column
// supplied it, and is empty for a constant of the template.
func (t *Template) InexactInteger(payload []byte) (integer, column string) {
	for i, quoted := 0, false; i < len(payload); i++ {
		switch c := payload[i]; {
		case c == '\\':
			i++
		case c == '"':
			quoted = !quoted
		case !quoted && isInNumber(c):
			start := i
			for i+1 < len(payload) && isInNumber(payload[i+1]) {
				i++
			}
			number := payload[start : i+1]
			if isInexactInteger(number) {
				return string(number), t.columnAt(payload, start)
			}
		}
	}
	return "", ""
}

func isInNumber(c byte) bool { return c-'0' <= 9 || c == '-' || c == '+' || c == '.' || c|0x20 == 'e' }

func isInexactInteger(number []byte) bool {
	if len(number) <= exactDigits {
		return false
	}
	n, isInteger := new(big.Int).SetString(string(number), 10)
	if !isInteger {
		return false
	}
	_, accuracy := n.Float64()
	return accuracy != big.Exact
}

// columnAt returns the typed column whose value includes the token at that offset of payload, or "".
func (t *Template) columnAt(payload []byte, offset int) string {
	d := tokens.NewDecoder(bytes.NewReader(payload), tokens.AllowDuplicateNames(true), tokens.AllowInvalidUTF8(true))
	for d.InputOffset() <= int64(offset) {
		if _, err := d.ReadToken(); err != nil {
			return ""
		}
	}
	for _, s := range t.slots {
		if s.convert != nil && s.place.Contains(d.StackPointer()) {
			return s.column
		}
	}
	return ""
}
