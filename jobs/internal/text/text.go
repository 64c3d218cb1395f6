// Package text escapes user-supplied strings for output. Job ids, queue names and worker names may
// contain any bytes.
package text

import (
	"encoding/json"
	"fmt"
	"io"
	"strconv"
	"strings"
	"unicode"
	"unicode/utf8"
)

// Terminal makes s safe to print as one field of one line. Control characters (including tab and
// newline), line separators, bidirectional controls and invalid UTF-8 become Go escapes such as \n,
// \x1b and \u202e. Everything else, including backslashes, is unchanged, so the result is for
// display and cannot always be decoded.
func Terminal(s string) string {
	var b strings.Builder
	for s != "" {
		char, safe := first(s)
		s = s[len(char):]
		if !safe {
			char = strings.Trim(strconv.QuoteToASCII(char), `"`)
		}
		b.WriteString(char)
	}
	return b.String()
}

// Label returns s as a quoted label value of the Prometheus text format.
//
// The format requires UTF-8 and has escapes only for backslash, quote and newline. Any other
// character that [Terminal] escapes is written as \xNN per byte. A backslash followed by x is
// written that way too, so that different strings never get the same label.
func Label(s string) string {
	var b strings.Builder
	for s != "" {
		char, safe := first(s)
		switch {
		case char == "\n":
			b.WriteString(`\n`)
		case !safe, strings.HasPrefix(s, `\x`):
			for _, c := range []byte(char) {
				fmt.Fprintf(&b, `\\x%02x`, c)
			}
		case char == `\`, char == `"`:
			b.WriteString(`\` + char)
		default:
			b.WriteString(char)
		}
		s = s[len(char):]
	}
	return `"` + b.String() + `"`
}

// WriteJSON writes v as one line of JSON that is valid UTF-8 and safe to print. Package json alone
// passes DEL, C1 and bidirectional controls through, and invalid UTF-8 in a json.RawMessage.
func WriteJSON(w io.Writer, v any) error {
	encoded, err := json.Marshal(v)
	if err != nil {
		return err
	}
	_, err = w.Write(append(AppendSafeJSON(make([]byte, 0, len(encoded)+1), encoded), '\n'))
	return err
}

// AppendSafeJSON appends compact JSON, or a piece of it, with the escapes of [WriteJSON].
func AppendSafeJSON(dst, encoded []byte) []byte {
	for len(encoded) > 0 {
		n := 0
		for n < len(encoded) && ' ' <= encoded[n] && encoded[n] <= '~' {
			n++
		}
		if n == 0 {
			var r rune
			r, n = utf8.DecodeRune(encoded)
			if !isSafe(r, n) {
				dst, encoded = fmt.Appendf(dst, `\u%04x`, r), encoded[n:]
				continue
			}
		}
		dst, encoded = append(dst, encoded[:n]...), encoded[n:]
	}
	return dst
}

// first returns the first character or invalid byte of s, and whether it can be printed as it is.
func first(s string) (char string, safe bool) {
	if ' ' <= s[0] && s[0] <= '~' {
		return s[:1], true
	}
	r, n := utf8.DecodeRuneInString(s)
	return s[:n], isSafe(r, n)
}

// isSafe reports whether a rune decoded from size bytes is valid UTF-8 and safe to print.
func isSafe(r rune, size int) bool {
	invalid := r == utf8.RuneError && size == 1
	return !invalid && !unicode.In(r, unicode.Cc, unicode.Zl, unicode.Zp, unicode.Bidi_Control)
}
