package api

import (
	"bytes"
	"encoding/json"
	"iter"
	"slices"
	"strconv"
)

// The functions in this file split JSON that [json.Valid] has accepted. They replace package json,
// which hides repeated fields and invalid UTF-8, and whose tokenizer is too slow for a batch.

// members yields the names and values of an object.
func members(object []byte) iter.Seq2[string, []byte] {
	return func(yield func(string, []byte) bool) {
		for key, rest := nextValue(object[1:]); len(key) > 0; key, rest = nextValue(rest) {
			var value []byte
			value, rest = nextValue(rest)
			if !yield(unquote(key), value) {
				return
			}
		}
	}
}

// elements yields the values of an array.
func elements(array []byte) iter.Seq[[]byte] {
	return func(yield func([]byte) bool) {
		for value, rest := nextValue(array[1:]); len(value) > 0 && yield(value); {
			value, rest = nextValue(rest)
		}
	}
}

func isSeparator(c byte) bool { return c <= ' ' || c == ',' || c == ':' }

// nextValue splits off the next name or value from b, the remainder of a JSON object or array.
// value is empty at the closing bracket.
func nextValue(b []byte) (value, rest []byte) {
	for isSeparator(b[0]) {
		b = b[1:]
	}
	for i, depth := 0, 0; ; i++ {
		switch c := b[i]; {
		case depth == 0 && (isSeparator(c) || c == '}' || c == ']'):
			return b[:i], b[i:]
		case c == '{' || c == '[':
			depth++
		case c == '}' || c == ']':
			depth--
		case c == '"':
			for i++; b[i] != '"'; i++ {
				if b[i] == '\\' {
					i++
				}
			}
		}
	}
}

// unquote decodes a valid JSON string. If the string has no escapes, invalid UTF-8 in it is
// preserved.
func unquote(quoted []byte) string {
	if bytes.IndexByte(quoted, '\\') < 0 {
		return string(quoted[1 : len(quoted)-1])
	}
	var s string
	_ = json.Unmarshal(quoted, &s) // cannot fail: the JSON was validated
	return s
}

// rawText is a JSON string that keeps what package json would replace by U+FFFD.
type rawText string

// unquoteRaw decodes a valid JSON string. Bytes that are not UTF-8 are kept, and half a surrogate
// pair gets the three bytes that a character with its number would have.
func unquoteRaw(quoted []byte) string {
	if isUnicode(quoted) {
		return unquote(quoted)
	}

	var out []byte
	for rest := quoted[1 : len(quoted)-1]; len(rest) > 0; {
		if rest[0] != '\\' {
			out, rest = append(out, rest[0]), rest[1:]
			continue
		}

		size := 2
		if rest[1] == 'u' {
			size = 6
		}
		if !isUnicode(rest[:size]) && len(rest) >= 12 && isUnicode(rest[:12]) {
			size = 12
		}
		if escape := rest[:size]; isUnicode(escape) {
			out = append(out, unquote(slices.Concat([]byte(`"`), escape, []byte(`"`)))...)
		} else {
			n, _ := strconv.ParseUint(string(escape[2:]), 16, 16)
			out = append(out, 0xed, 0x80|byte(n>>6&0x3f), 0x80|byte(n&0x3f))
		}
		rest = rest[size:]
	}
	return string(out)
}
