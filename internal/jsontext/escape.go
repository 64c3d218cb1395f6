package jsontext

import (
	"bytes"
	"strconv"
	"strings"
	"unicode/utf16"
	"unicode/utf8"
)

// The letters of the escapes of two bytes, and the characters that they stand for.
const shortEscapes, shortEscaped = `"\/bfnrt`, "\"\\/\b\f\n\r\t"

// HasLoneSurrogate reports whether valid JSON escapes half a UTF-16 surrogate pair.
func HasLoneSurrogate(text []byte) bool {
	for at := bytes.IndexByte(text, '\\'); at >= 0; at = bytes.IndexByte(text, '\\') {
		r, size := Unescape(text[at:])
		if utf16.IsSurrogate(r) {
			return true
		}
		text = text[at+size:]
	}
	return false
}

// Unescape decodes the valid escape at the start of text, and returns its size. A surrogate pair is
// one escape. Half a pair is returned as it is.
func Unescape(text []byte) (r rune, size int) {
	if text[1] != 'u' {
		return rune(shortEscaped[strings.IndexByte(shortEscapes, text[1])]), 2
	}
	unit := func(at int) rune {
		n, _ := strconv.ParseUint(string(text[at+2:at+6]), 16, 16)
		return rune(n)
	}
	r = unit(0)
	if utf16.IsSurrogate(r) && bytes.HasPrefix(text[6:], []byte(`\u`)) {
		if pair := utf16.DecodeRune(r, unit(6)); pair != utf8.RuneError {
			return pair, 12
		}
	}
	return r, 6
}
