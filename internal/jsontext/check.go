package jsontext

import (
	"bytes"
	"encoding/binary"
	"encoding/json"
	"fmt"
	"math/bits"
	"strings"
	"unicode/utf8"
)

// maxPayloadDepth is the nesting at which encoding/json gives up too.
const maxPayloadDepth = 10_000

// Check returns an error unless text is one JSON value in UTF-8.
func Check(text []byte) error { return check(text, maxPayloadDepth) }

// check is like Check, and limits the nesting to levels. It is about four times as fast as
// json.Valid, which would be the largest cost of a job.
func check(text []byte, levels int) error {
	if rest, ok := skipValue(text, levels); !ok || len(rest) > 0 {
		if err := json.Unmarshal(text, new(json.RawMessage)); err != nil {
			return fmt.Errorf("not valid JSON: %w", err)
		}
		return errDepth
	}
	if !utf8.Valid(text) {
		return errUTF8
	}
	return nil
}

// ValueLen returns the length of the JSON value that starts at the first byte of text. It returns 0 if
// that value is malformed, or nests more than levels deep. Strings need not be valid UTF-8.
func ValueLen(text []byte, levels int) int {
	rest, ok := skipBareValue(text, levels)
	if !ok {
		return 0
	}
	return len(text) - len(rest)
}

// skipValue returns what follows the value at the start of text and the space around it. ok is false
// if that value is malformed (RFC 8259), or nests more than levels deep.
func skipValue(text []byte, levels int) (rest []byte, ok bool) {
	rest, ok = skipBareValue(skipSpace(text), levels)
	return skipSpace(rest), ok
}

// skipBareValue is like skipValue, but skips no space before or after the value.
func skipBareValue(text []byte, levels int) (rest []byte, ok bool) {
	if len(text) == 0 {
		return nil, false
	}
	switch text[0] {
	case '"':
		rest, ok = skipString(text[1:])
	case '[':
		rest, ok = skipMembers(text[1:], ']', levels-1)
	case '{':
		rest, ok = skipMembers(text[1:], '}', levels-1)
	case 't':
		rest, ok = bytes.CutPrefix(text, []byte("true"))
	case 'f':
		rest, ok = bytes.CutPrefix(text, []byte("false"))
	case 'n':
		rest, ok = bytes.CutPrefix(text, []byte("null"))
	default:
		rest, ok = skipNumber(text)
	}
	return rest, ok
}

// skipMembers skips the rest of an array or object, up to and including its closing bracket.
func skipMembers(text []byte, closing byte, levels int) (rest []byte, ok bool) {
	if levels < 0 {
		return nil, false
	}
	text = skipSpace(text)
	if starts(text, closing) {
		return text[1:], true
	}
	for {
		if closing == '}' {
			text = skipSpace(text)
			if !starts(text, '"') {
				return nil, false
			}
			text, ok = skipString(text[1:])
			text = skipSpace(text)
			if !ok || !starts(text, ':') {
				return nil, false
			}
			text = text[1:]
		}
		text = skipSpace(text)
		if starts(text, '"') { // fast path: most members are strings
			text, ok = skipString(text[1:])
		} else {
			text, ok = skipBareValue(text, levels)
		}
		text = skipSpace(text)
		switch {
		case ok && starts(text, closing):
			return text[1:], true
		case !ok || !starts(text, ','):
			return nil, false
		}
		text = text[1:]
	}
}

// skipString skips the rest of a string, after its opening quote.
func skipString(text []byte) (rest []byte, ok bool) {
	for i := 0; i < len(text); i++ {
		for ; i+8 < len(text); i += 8 {
			if found := findSpecial(binary.LittleEndian.Uint64(text[i:])); found != 0 {
				i += bits.TrailingZeros64(found) / 8
				break
			}
		}
		switch c := text[i]; {
		case c == '"':
			return text[i+1:], true
		case c >= ' ' && c != '\\':
		case c != '\\' || i+1 == len(text):
			return nil, false
		case strings.IndexByte(shortEscapes, text[i+1]) >= 0:
			i++
		case text[i+1] != 'u' || i+6 > len(text) || len(bytes.TrimLeft(text[i+2:i+6], "0123456789abcdefABCDEF")) > 0:
			return nil, false
		}
	}
	return nil, false
}

func skipNumber(text []byte) (rest []byte, ok bool) {
	if starts(text, '-') {
		text = text[1:]
	}
	if ok = starts(text, '0'); ok {
		text = text[1:]
	} else {
		text, ok = skipDigits(text)
	}
	if ok && starts(text, '.') {
		text, ok = skipDigits(text[1:])
	}
	if hasExponent := starts(text, 'e') || starts(text, 'E'); ok && hasExponent {
		text = text[1:]
		if starts(text, '+') || starts(text, '-') {
			text = text[1:]
		}
		text, ok = skipDigits(text)
	}
	return text, ok
}

// skipDigits skips one or more digits.
func skipDigits(text []byte) (rest []byte, ok bool) {
	n := 0
	for n < len(text) && isDigit(text[n]) {
		n++
	}
	return text[n:], n > 0
}

func skipSpace(text []byte) []byte {
	for len(text) > 0 && isSpace(text[0]) {
		text = text[1:]
	}
	return text
}

func isSpace(c byte) bool { return c == ' ' || c == '\n' || c == '\t' || c == '\r' }

func starts(text []byte, c byte) bool { return len(text) > 0 && text[0] == c }
