package textfile

import (
	"crypto/subtle"
	"io"
	"strings"
)

// Secret decodes a secret that was read from a file as raw bytes and trimmed. If raw has no BOM or
// is not valid text, it is returned unchanged.
func Secret(raw string) string {
	encoded := raw
	if strings.HasPrefix(raw, "\xfe\xff") && len(raw)%2 == 1 {
		encoded += "\n" // restore the half of a UTF-16 newline that trimming removed
	}
	decoded, err := io.ReadAll(NewReader(strings.NewReader(encoded)))
	text := strings.TrimSpace(string(decoded))
	if err != nil || text == "" || string(decoded) == raw {
		return raw
	}
	return text
}

// SameSecret compares two secrets in constant time, regardless of the encodings of their files.
// Decoding happens on the receiving side, because senders include the BOM.
func SameSecret(a, b string) bool {
	return subtle.ConstantTimeCompare([]byte(Secret(a)), []byte(Secret(b))) == 1
}
