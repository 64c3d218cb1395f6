package jsontext

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"math/bits"
	"unicode"
	"unicode/utf16"
	"unicode/utf8"
)

// maxPythonDepth is the deepest nesting that AppendPython shows. Python 3.8 cannot parse 100 levels.
const maxPythonDepth = 64

// When AppendPython truncates, these placeholders replace the remaining values or object members.
const omittedValue, omittedMember = `'...'`, `'...': '...'`

// AppendPython appends a valid JSON array or object as a Python literal of at most limit characters, with a
// space after each colon and comma. A longer text is cut so that it is still a literal: its last string ends
// with "...", and no number or key is shortened. limit must be at least 14. AppendPython may overwrite the
// spare capacity of dst.
func AppendPython(dst, text []byte, limit int) []byte {
	p := pythonPosition{room: limit}
	var cut pythonPosition // the last position with room for a placeholder and the closing brackets
	for p.read < len(text) {
		start := len(dst)
		switch c := text[p.read]; c {
		case ' ', '\t', '\r', '\n':
			p.read++
			continue
		case ',', ':':
			dst = append(dst, c, ' ')
			p.atKey = c == ',' && p.inObject()
			p.read++
		case ']', '}':
			dst = append(dst, c)
			p.depth--
			p.objects >>= 1
			p.read++
		default:
			if len(p.omission())+p.depth <= p.room {
				p.written = start
				cut = p
			}
			var fits bool
			dst, fits = p.appendToken(dst, text)
			if !fits {
				return cut.appendEnd(dst, text)
			}
			continue
		}
		p.room -= len(dst) - start
		if p.room < 0 {
			return cut.appendEnd(dst, text)
		}
	}
	return dst
}

// pythonPosition is the state of AppendPython between two tokens.
type pythonPosition struct {
	read, written int    // offsets in the JSON text and in the output
	room          int    // characters left
	depth         int    // open arrays and objects
	objects       uint64 // one bit per open level, set for an object; the lowest is the innermost
	atKey         bool
}

func (p *pythonPosition) inObject() bool { return p.objects&1 == 1 }

func (p *pythonPosition) omission() string {
	if p.atKey {
		return omittedMember
	}
	return omittedValue
}

// appendToken converts a key, a scalar or an opening bracket, and reports whether it fits.
func (p *pythonPosition) appendToken(dst, text []byte) (_ []byte, fits bool) {
	rest, start := text[p.read:], len(dst)
	size := 1
	switch c := rest[0]; c {
	case '"':
		dst, size, p.room = appendPythonChars(append(dst, '\''), rest[1:], p.room-len(`''`))
		p.read += size + len(`""`)
		return append(dst, '\''), p.room >= 0 && rest[1+size] == '"'
	case '[', '{':
		if p.depth == maxPythonDepth {
			return dst, false
		}
		dst = append(dst, c)
		p.depth++
		p.objects <<= 1
		p.atKey = c == '{'
		if p.atKey {
			p.objects |= 1
		}
	case 't':
		dst, size = append(dst, "True"...), len("true")
	case 'f':
		dst, size = append(dst, "False"...), len("false")
	case 'n':
		dst, size = append(dst, "None"...), len("null")
	default:
		for isInNumber(rest[size]) {
			size++
		}
		dst = append(dst, rest[:size]...)
	}
	p.read += size
	p.room -= len(dst) - start
	return dst, p.room >= 0
}

// appendEnd truncates the output at p, and appends a placeholder and the closing brackets. If p is
// at a string value, it keeps as much of the string as fits.
func (p *pythonPosition) appendEnd(dst, text []byte) []byte {
	dst = dst[:p.written]
	if text[p.read] == '"' && !p.atKey {
		dst, _, _ = appendPythonChars(append(dst, '\''), text[p.read+1:], p.room-len(omittedValue)-p.depth)
		dst = append(dst, "...'"...)
	} else {
		dst = append(dst, p.omission()...)
	}
	for range p.depth {
		dst = append(dst, "]}"[p.objects&1])
		p.objects >>= 1
	}
	return dst
}

// appendPythonChars converts the contents of a JSON string to those of a single-quoted Python
// string. It stops at the closing quote, or after writing at most room characters. It returns the
// number of bytes read and the room that is left.
func appendPythonChars(dst, text []byte, room int) (_ []byte, read, left int) {
	for room > 0 {
		plain := text[read:min(len(text), read+utf8.UTFMax*room)]
		size, count := prefix(plain[:plainInPython(plain)], room)
		dst = append(dst, plain[:size]...)
		read += size
		room -= count
		if room == 0 || text[read] == '"' {
			break
		}
		r, size := '\'', 1
		if text[read] == '\\' {
			r, size = Unescape(text[read:])
		}
		longer := appendPythonRune(dst, r)
		count = utf8.RuneCount(longer[len(dst):])
		if count > room {
			break
		}
		dst = longer
		read += size
		room -= count
	}
	return dst, read, room
}

// plainInPython returns the number of bytes before the first backslash or quote of either kind in text,
// which starts inside a valid JSON string.
func plainInPython(text []byte) (n int) {
	const short = 32 // beyond that, three calls of IndexByte are faster than this loop
	for ; n < short && n+8 <= len(text); n += 8 {
		word := binary.LittleEndian.Uint64(text[n:])
		apostrophe := ((word ^ lowBits*'\'') - lowBits) &^ word & highBits
		if found := findSpecial(word) | apostrophe; found != 0 {
			return n + bits.TrailingZeros64(found)/8
		}
	}
	rest := text[n:]
	for _, c := range []byte(`"\'`) {
		if at := bytes.IndexByte(rest, c); at >= 0 {
			rest = rest[:at]
		}
	}
	return n + len(rest)
}

func appendPythonRune(dst []byte, r rune) []byte {
	switch {
	case r == '\'' || r == '\\':
		return append(dst, '\\', byte(r))
	case r == '\n':
		return append(dst, `\n`...)
	case r == '\r':
		return append(dst, `\r`...)
	case r == '\t':
		return append(dst, `\t`...)
	case unicode.IsControl(r):
		return fmt.Appendf(dst, `\x%02x`, r)
	case utf16.IsSurrogate(r), r == '\u2028', r == '\u2029':
		return fmt.Appendf(dst, `\u%04x`, r)
	}
	return utf8.AppendRune(dst, r)
}
