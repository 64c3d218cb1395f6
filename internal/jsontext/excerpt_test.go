package jsontext

import (
	"encoding/json"
	"strings"
	"testing"
	"unicode/utf8"

	"github.com/stretchr/testify/require"
)

func TestExcerptCutsBetweenCharacters(t *testing.T) {
	parts := []string{"a", "é", "日", "😀", `\\`, `\"`, `\n`, `\u00e9`, `\ud83d\ude00`, "u"}
	for _, first := range parts {
		for _, second := range parts {
			units := []string{`"`}
			for range 6 {
				units = append(units, first, second, second)
			}
			units = append(units, `"`)
			text := strings.Join(units, "")
			for limit := range utf8.RuneCountInString(text) + 2 {
				want := ""
				for _, unit := range units {
					if utf8.RuneCountInString(want+unit) > limit {
						want += "..."
						break
					}
					want += unit
				}
				require.Equal(t, want, string(AppendExcerpt(nil, []byte(text), limit)), "%s cut to %d", text, limit)
			}
		}
	}
}

func TestExcerptIsOneLine(t *testing.T) {
	text := []byte("\n[\r\n  \"é\",\r\t2\n]\n")
	for limit, want := range map[int]string{99: `["é",2]`, 7: `["é",2]`, 6: `["é",2...`, 5: `["é",...`, 3: `["é...`} {
		require.Equal(t, want, string(AppendExcerpt(nil, text, limit)))
	}
}

func TestStringsEscapeAtEachPosition(t *testing.T) {
	for c := range rune(300) {
		for at := range 20 {
			s := strings.Repeat("#", at) + string(c) + strings.Repeat("]", 19-at)
			var got string
			require.NoError(t, json.Unmarshal(AppendString(nil, s), &got))
			require.Equal(t, s, got)
			unescaped := []byte(`"` + s + `"`)
			require.Equal(t, json.Valid(unescaped), Check(unescaped) == nil, "%q", s)
		}
	}
}
