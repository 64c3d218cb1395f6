package textfile

import (
	"crypto/subtle"
	"io"
	"strings"
)

// Secret returns the text of a secret that was read from a file and trimmed without being decoded.
// One without a BOM, or that is not text, is returned unchanged.
func Secret(raw string) string {
	encoded := raw
	if strings.HasPrefix(raw, "\xfe\xff") && len(raw)%2 == 1 {
		encoded += "\n" // trimming took half of the last character
	}
	decoded, err := io.ReadAll(NewReader(strings.NewReader(encoded)))
	text := strings.TrimSpace(string(decoded))
	if err != nil || text == "" || string(decoded) == raw {
		return raw
	}
	return text
}

// SameSecret compares two secrets in constant time, whatever the encodings of their files. The
// receiver decodes, because older nodes require senders to include the BOM.
func SameSecret(a, b string) bool {
	return subtle.ConstantTimeCompare([]byte(Secret(a)), []byte(Secret(b))) == 1
}
