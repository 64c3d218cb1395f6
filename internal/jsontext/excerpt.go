package jsontext

import (
	"bytes"
	"encoding/binary"
	"math/bits"
	"unicode/utf8"
)

// AppendExcerpt appends valid JSON for a person to read: on one line, and cut to limit characters
// followed by "..." if it is longer. The cut splits neither a character nor an escape.
func AppendExcerpt(dst, text []byte, limit int) []byte {
	for len(text) > 0 {
		line := text[:min(len(text), utf8.UTFMax*limit+1)] // enough to exceed the limit
		if end := bytes.IndexByte(line, '\n'); end >= 0 {
			line = line[:end]
		}
		if end := bytes.IndexByte(line, '\r'); end >= 0 {
			line = line[:end]
		}
		if len(line) == len(text) && len(line) <= limit {
			return append(dst, line...)
		}
		size, count := prefix(line, limit)
		if size < len(line) {
			return append(append(dst, text[:beforeEscape(text, size)]...), "..."...)
		}
		dst = append(dst, line...)
		text, limit = skipSpace(text[size:]), limit-count
	}
	return dst
}

// prefix returns the size in bytes of the first limit characters of text, and their number, which is
// lower if text has fewer.
func prefix(text []byte, limit int) (size, count int) {
	for ; size+16 <= len(text) && count+16 <= limit; size += 16 {
		b := text[size : size+16]
		first, second := binary.LittleEndian.Uint64(b), binary.LittleEndian.Uint64(b[8:])
		count += 16
		if (first|second)&highBits != 0 {
			count -= continuations(first) + continuations(second)
		}
	}
	for ; size < len(text); size++ {
		if utf8.RuneStart(text[size]) {
			if count == limit {
				break
			}
			count++
		}
	}
	return size, count
}

// continuations counts the bytes of the form 10xxxxxx in word, which start no character.
func continuations(word uint64) int { return bits.OnesCount64(word &^ (word << 1) & highBits) }

// beforeEscape returns cut, or the start of the escape that it would split. text starts outside a string.
func beforeEscape(text []byte, cut int) int {
	const longest = len(`\ud83d\ude00`)
	for at := max(0, cut-longest+1); at < cut; at++ {
		if text[at] != '\\' {
			continue
		}
		if preceding := at - len(bytes.TrimRight(text[:at], `\`)); preceding%2 == 1 {
			continue // this backslash is itself escaped
		}
		if _, size := Unescape(text[at:]); at+size > cut {
			return at
		}
	}
	return cut
}
