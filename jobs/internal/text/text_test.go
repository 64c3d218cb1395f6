package text

import (
	"encoding/json"
	"regexp"
	"strings"
	"testing"
	"unicode/utf8"

	"github.com/stretchr/testify/require"
	"go.uber.org/goleak"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

func TestOnlyUnsafeCharactersAreEscaped(t *testing.T) {
	for _, c := range []struct{ in, terminal, label string }{
		{"", "", `""`},
		{"größe 日本\u00a0\u200d\ufffd", "größe 日本\u00a0\u200d\ufffd", "\"größe 日本\u00a0\u200d\ufffd\""},
		{`a\b "c"`, `a\b "c"`, `"a\\b \"c\""`},
		{"a\n\t\r", `a\n\t\r`, `"a\n\\x09\\x0d"`},
		{"\x1b[2J\x00\x7f", `\x1b[2J\x00\x7f`, `"\\x1b[2J\\x00\\x7f"`},
		{"\u009b", `\u009b`, `"\\xc2\\x9b"`},
		{"\u202e\u2028", `\u202e\u2028`, `"\\xe2\\x80\\xae\\xe2\\x80\\xa8"`},
		{"\xff", `\xff`, `"\\xff"`},
		{`\xff`, `\xff`, `"\\x5cxff"`},
	} {
		require.Equal(t, c.terminal, Terminal(c.in))
		require.Equal(t, c.label, Label(c.in))
	}
}

func TestLabelsAreValidAndNeverCollide(t *testing.T) {
	valid := regexp.MustCompile(`^"([^"\\\n]|\\["\\n])*"$`)
	seen := map[string]bool{}
	var extend func(s string, depth int)
	extend = func(s string, depth int) {
		label := Label(s)
		require.True(t, utf8.ValidString(label) && valid.MatchString(label), "%q", s)
		require.False(t, seen[label], "%q collides", s)
		seen[label] = true
		if depth > 0 {
			for _, part := range []string{`\`, `"`, "x", "ff", "5c", "n", "\n", "\xff", "\ufffd"} {
				extend(s+part, depth-1)
			}
		}
	}
	extend("", 5)
}

func TestJSONIsPrintableUTF8(t *testing.T) {
	var b strings.Builder
	require.NoError(t, WriteJSON(&b, json.RawMessage("[\n\"ä\\n\x7f\u009b\u202e\xff\"]")))
	require.Equal(t, `["ä\n\u007f\u009b\u202e\ufffd"]`+"\n", b.String())
}
