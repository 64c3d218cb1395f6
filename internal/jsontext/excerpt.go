package jsontext

import (
	"bytes"
	"encoding/binary"
	"math/bits"
	"unicode/utf8"
)

// AppendExcerpt appends a one-line preview of text, which must be valid JSON. A text of more than
// limit characters is truncated and followed by "...". The cut never splits a character or an
// escape sequence.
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

// prefix returns the size in bytes of the first limit characters of text. count is the number of
// those characters, which is less than limit if text is shorter.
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

// continuations counts the UTF-8 continuation bytes (10xxxxxx) in word.
func continuations(word uint64) int { return bits.OnesCount64(word &^ (word << 1) & highBits) }

// beforeEscape returns the start of the escape sequence that the offset cut would split, or cut if
// there is none. text must start outside a string.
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
