package records

import (
	"encoding/binary"
	"fmt"
)

// appendString appends valid UTF-8 as a JSON string. The encoding must never change, because jobd
// refuses an id that is submitted again with a different payload.
func appendString(dst, s []byte) []byte { return append(AppendEscaped(append(dst, '"'), s), '"') }

// AppendEscaped appends valid UTF-8 as the text between the quotes of a JSON string.
func AppendEscaped(dst, s []byte) []byte {
	for {
		n := verbatimLen(s)
		dst = append(dst, s[:n]...)
		if n == len(s) {
			return dst
		}
		switch c := s[n]; c {
		case '"', '\\':
			dst = append(dst, '\\', c)
		case '\n':
			dst = append(dst, `\n`...)
		case '\t':
			dst = append(dst, `\t`...)
		default:
			dst = fmt.Appendf(dst, `\u%04x`, c)
		}
		s = s[n+1:]
	}
}

// verbatimLen returns how many bytes at the start of s need no escape.
func verbatimLen(s []byte) (n int) {
	const each = 0x0101010101010101
	for ; n+8 <= len(s); n += 8 {
		// A subtraction sets the top bit of an ASCII byte only if some byte borrows: in the first
		// a control character, in the others a byte that the XOR made zero.
		w := binary.LittleEndian.Uint64(s[n:])
		borrows := (w - ' '*each) | ((w ^ '"'*each) - each) | ((w ^ '\\'*each) - each)
		if borrows&^w&(0x80*each) != 0 {
			break
		}
	}
	for n < len(s) && s[n] >= ' ' && s[n] != '"' && s[n] != '\\' {
		n++
	}
	return n
}
