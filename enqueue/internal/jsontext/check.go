package jsontext

import (
	"bytes"
	"encoding/json"
	"fmt"
	"iter"
	"math"
	"strconv"
	"unicode/utf16"
	"unicode/utf8"
)

// Check returns an error unless text is one JSON value in UTF-8.
func Check(text []byte) error { return check(text, math.MaxInt) }

// check is like Check, and also limits the nesting to levels.
func check(text []byte, levels int) error {
	switch {
	case !json.Valid(text):
		return fmt.Errorf("not valid JSON: %w", json.Unmarshal(text, new(json.RawMessage)))
	case !utf8.Valid(text):
		return errUTF8
	case len(text)/2 > levels && deeper(text, levels):
		return errDepth
	}
	return nil
}

// deeper reports whether valid JSON nests more than levels arrays and objects.
func deeper(text []byte, levels int) bool {
	if bytes.Count(text, []byte{'['})+bytes.Count(text, []byte{'{'}) <= levels {
		return false
	}
	depth, quoted := 0, false
	for i := 0; i < len(text) && depth <= levels; i++ {
		switch c := text[i]; {
		case c == '\\':
			i++
		case c == '"':
			quoted = !quoted
		case quoted:
		case c == '[' || c == '{':
			depth++
		case c == ']' || c == '}':
			depth--
		}
	}
	return depth > levels
}

// HasLoneSurrogate reports whether valid JSON escapes half a UTF-16 surrogate pair.
func HasLoneSurrogate(text []byte) bool {
	for r := range escapes(text) {
		if utf16.IsSurrogate(r) {
			return true
		}
	}
	return false
}

// escapes yields the characters of the escapes in valid JSON, as [Unescape] returns them.
func escapes(text []byte) iter.Seq[rune] {
	return func(yield func(rune) bool) {
		for at := bytes.IndexByte(text, '\\'); at >= 0; at = bytes.IndexByte(text, '\\') {
			r, size := Unescape(text[at:])
			if text = text[at+size:]; !yield(r) {
				return
			}
		}
	}
}

// Unescape decodes the valid escape at the start of text, and returns its size. A surrogate pair is
// one escape. Half a pair is returned as it is.
func Unescape(text []byte) (r rune, size int) {
	if text[1] != 'u' {
		return rune("\"\\/\b\f\n\r\t"[bytes.IndexByte([]byte(`"\/bfnrt`), text[1])]), 2
	}
	unit := func(at int) rune {
		n, _ := strconv.ParseUint(string(text[at+2:at+6]), 16, 16)
		return rune(n)
	}
	if r = unit(0); utf16.IsSurrogate(r) && bytes.HasPrefix(text[6:], []byte(`\u`)) {
		if pair := utf16.DecodeRune(r, unit(6)); pair != utf8.RuneError {
			return pair, 12
		}
	}
	return r, 6
}
