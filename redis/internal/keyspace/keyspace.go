// Package keyspace recognizes the channels of keyspace notifications, which a cluster node publishes
// to its own subscribers only.
package keyspace

import (
	"slices"
	"strings"
)

var prefixes = []string{
	"__keyspace@", "__keyevent@",
	"__subkeyspace@", "__subkeyevent@", "__subkeyspaceitem@", "__subkeyspaceevent@",
}

// Is reports whether name is a notification channel, or a pattern that matches no other channel.
func Is(name string) bool {
	return slices.ContainsFunc(prefixes, func(prefix string) bool { return strings.HasPrefix(name, prefix) })
}

// MayMatch reports whether a PSUBSCRIBE pattern can match a notification channel.
func MayMatch(pattern string) bool {
	return slices.ContainsFunc(prefixes, func(prefix string) bool { return admits(pattern, prefix) })
}

// AimsAt reports whether a pattern is meant for notifications, as "__key*__:*" is and "*" is not.
func AimsAt(pattern string) bool {
	text := strings.ReplaceAll(pattern, `\`, "")
	has := func(part string) bool { return strings.Contains(text, part) }
	named := strings.HasPrefix(text, "__") || slices.ContainsFunc([]string{"__key", "__subkey", "keyspace", "keyevent", "__:"}, has)
	return named && MayMatch(pattern)
}

// admits reports whether pattern can match a name that starts with prefix.
func admits(pattern, prefix string) bool {
	for i := range len(prefix) {
		if pattern == "" {
			return false
		}
		var matches bool
		switch c := prefix[i]; {
		case pattern[0] == '*':
			return true
		case pattern[0] == '[':
			matches, pattern = inClass(pattern[1:], c)
		case pattern[0] == '\\' && len(pattern) > 1:
			matches, pattern = pattern[1] == c, pattern[2:]
		default:
			matches, pattern = pattern[0] == c || pattern[0] == '?', pattern[1:]
		}
		if !matches {
			return false
		}
	}
	return true
}

// inClass matches c against the character class at the start of p, after its opening bracket.
func inClass(p string, c byte) (matches bool, rest string) {
	p, negated := strings.CutPrefix(p, "^")
	for p != "" && p[0] != ']' {
		low := p[0]
		high := p[0]
		n := 1
		if p[0] == '\\' && len(p) > 1 {
			low = p[1]
			high = p[1]
			n = 2
		} else if len(p) > 2 && p[1] == '-' {
			low = min(p[0], p[2])
			high = max(p[0], p[2])
			n = 3
		}
		matches, p = matches || low <= c && c <= high, p[n:]
	}
	return matches != negated, strings.TrimPrefix(p, "]")
}
