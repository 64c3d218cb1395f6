package tlscert

import (
	"bytes"
	"encoding/pem"
	"regexp"
	"slices"
	"strings"
	"unicode"
)

// UnfinishedWarning is the message for each file that [Unfinished] returns at startup.
const UnfinishedWarning = "a PEM block is incomplete and is ignored: repair the file, since a renewal with this flaw is refused"

// Unfinished returns the files that have an unfinished block, each once. texts are their contents.
func Unfinished(files []string, texts [][]byte) (found []string) {
	for i, file := range files {
		if isTruncated(normalize(texts[i])) && !slices.Contains(found, file) {
			found = append(found, file)
		}
	}
	return found
}

var endMarker = regexp.MustCompile(`^-----END [^-]+-----`)

// normalize repairs the layouts in which the parsers would skip a complete block: indented lines,
// and files joined without a newline. A block that is commented out stays so.
func normalize(text []byte) []byte {
	out := make([]byte, 0, len(text))
	for line := range bytes.Lines(withoutBOMs(text)) {
		line = bytes.TrimLeftFunc(line, unicode.IsSpace)
		if end := endMarker.Find(line); end != nil {
			out = append(append(out, end...), '\n')
			line = bytes.TrimLeftFunc(line[len(end):], unicode.IsSpace)
		}
		out = append(out, line...)
	}
	return out
}

// withoutBOMs removes the byte order marks of joined files, each of which would hide a block.
func withoutBOMs(text []byte) []byte { return bytes.ReplaceAll(text, []byte("\ufeff"), nil) }

// isTruncated reports whether PEM data has an unfinished block. The parsers would skip that block,
// and accept an incomplete chain or bundle.
func isTruncated(text []byte) bool {
	unfinished := 0
	for line := range strings.Lines(string(text)) {
		if beginsBlock(line) {
			unfinished++
		}
	}
	for block, rest := pem.Decode(text); block != nil; block, rest = pem.Decode(rest) {
		unfinished--
	}
	return unfinished > 0
}

// beginsBlock reports whether line, which includes its newline, is a BEGIN line or the start of one.
func beginsBlock(line string) bool {
	const begin = "-----BEGIN"
	trimmed := strings.TrimSpace(line)
	if strings.Trim(trimmed, "-") == "" {
		return strings.HasPrefix(begin, line) // with a newline, dashes are a separator
	}
	return strings.HasPrefix(trimmed, begin) || strings.HasPrefix(begin, trimmed)
}
