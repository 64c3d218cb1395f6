package beanstalk

import (
	"bytes"
	"strings"
)

// The bodies of OK replies use a small subset of YAML, and only that subset is parsed. The first
// line is "---". It is followed either by unnested "key: value" lines or by "- item" lines. A value
// is text that extends to the end of its line. Surrounding double quotes are removed, and \" and \\
// inside them are unescaped. Anything else is a *ProtocolError.

// Pair is one line of a dictionary.
type Pair struct{ Key, Value string }

// ParseDict parses the YAML dictionary in the body of an OK reply, and keeps the server's order.
func ParseDict(body []byte) ([]Pair, error) {
	var out []Pair
	err := eachLine(body, func(line string) bool {
		key, value, ok := strings.Cut(line, ":")
		if !ok || key == "" || key[0] == ' ' || key[0] == '-' || value != "" && value[0] != ' ' {
			return false
		}
		value, ok = unquote(strings.TrimSpace(value))
		out = append(out, Pair{key, value})
		return ok
	})
	return out, err
}

// ParseList parses the YAML list in the body of an OK reply.
func ParseList(body []byte) ([]string, error) {
	var out []string
	err := eachLine(body, func(line string) bool {
		item, ok := strings.CutPrefix(line, "- ")
		if !ok {
			return false
		}
		item, ok = unquote(strings.TrimSpace(item))
		out = append(out, item)
		return ok
	})
	return out, err
}

func eachLine(body []byte, f func(line string) bool) error {
	first := true
	for line := range bytes.Lines(body) {
		text := strings.TrimRight(string(line), "\r\n")
		if first {
			if text != "---" {
				return fault(line, "body does not begin with ---")
			}
			first = false
			continue
		}
		if text != "" && !f(text) {
			return fault(line, "malformed line in body")
		}
	}
	if first {
		return fault(nil, "body is empty")
	}
	return nil
}

// unquote removes the double quotes around a value, if any. It reports false if they are
// unbalanced.
func unquote(s string) (string, bool) {
	if s == "" || s[0] != '"' {
		return s, true
	}
	var b strings.Builder
	for i := 1; i < len(s); i++ {
		switch c := s[i]; c {
		case '"':
			return b.String(), i == len(s)-1
		case '\\':
			i++
			if i == len(s) {
				return "", false
			}
			if s[i] != '"' && s[i] != '\\' {
				b.WriteByte('\\')
			}
			b.WriteByte(s[i])
		default:
			b.WriteByte(c)
		}
	}
	return "", false
}
