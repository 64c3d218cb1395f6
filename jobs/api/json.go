package api

import (
	"bytes"
	"encoding/json"
	"iter"
)

// The functions of this file split JSON that [json.Valid] has accepted. Package json hides repeated
// fields and invalid UTF-8, and its tokenizer is too slow for a batch.

// members yields the names and values of an object.
func members(object []byte) iter.Seq2[string, []byte] {
	return func(yield func(string, []byte) bool) {
		for key, rest := nextValue(object[1:]); len(key) > 0; key, rest = nextValue(rest) {
			var value []byte
			if value, rest = nextValue(rest); !yield(unquote(key), value) {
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

// nextValue cuts off the next name or value inside an object or array. It is empty at their end.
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

// unquote returns the content of a string. Without escapes, invalid UTF-8 is left as it is.
func unquote(quoted []byte) string {
	if bytes.IndexByte(quoted, '\\') < 0 {
		return string(quoted[1 : len(quoted)-1])
	}
	var s string
	_ = json.Unmarshal(quoted, &s) // it is valid
	return s
}
