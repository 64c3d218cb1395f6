package text

import (
	"slices"
	"unicode/utf8"
)

// Truncated is the first line of an output that has lost its start.
const Truncated = "[output truncated: only its end is kept]\n"

// End returns output if it has at most limit bytes. Otherwise it returns [Truncated] and as much of
// the end as fits, from the start of a character.
func End(output []byte, limit int) []byte {
	if len(output) <= limit {
		return output
	}
	return slices.Concat([]byte(Truncated), FromCharacter(output[len(output)-limit+len(Truncated):]))
}

// FromCharacter drops the rest of a UTF-8 character from the start of b.
func FromCharacter(b []byte) []byte {
	for range utf8.UTFMax - 1 {
		if len(b) > 0 && !utf8.RuneStart(b[0]) {
			b = b[1:]
		}
	}
	return b
}
