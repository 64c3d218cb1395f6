package api

import (
	"bytes"
	"encoding/json"
	"iter"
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
