package jsontext

import (
	"strings"
	"testing"
	"unicode/utf8"

	"github.com/stretchr/testify/require"
)

func TestPythonLiteral(t *testing.T) {
	for text, want := range map[string]string{
		`[]`: `[]`,
		"{\"id\":42 ,\r\n\t\"a\":[true,false,null,-1.5E+3,{}],\"b\":{\"c\":\"true, x:y\"}}": `{'id': 42, 'a': [True, False, None, -1.5E+3, {}], 'b': {'c': 'true, x:y'}}`,
		`["it's \"\\\/\b\n\u0000\u0027","\u00e9\ud83d\ude00\ud83d\u2028é"]`:                 `['it\'s "\\/\x08\n\x00\'', 'é😀\ud83d\u2028é']`,
	} {
		require.Equal(t, "x"+want, string(AppendPython([]byte("x"), []byte(text), utf8.RuneCountInString(want))))
		for limit := len(`{'...': '...'}`); limit < utf8.RuneCountInString(want); limit++ {
			cut := string(AppendPython(nil, []byte(text), limit))
			require.LessOrEqual(t, utf8.RuneCountInString(cut), limit, cut)
			require.Regexp(t, `\.\.\.'[\]}]+$`, cut)
		}
	}
}

func TestPythonLiteralIsCutBetweenTokensOrInAString(t *testing.T) {
	for text, want := range map[string]string{
		`["ééééééééééééééééééééééééé"]`:   `['ééééééééééééééé...']`,
		`["aaaaaaaaaaaaaa\nbbbbbbb"]`:     `['aaaaaaaaaaaaaa...']`,
		`[1,2345678901234567890123]`:      `[1, '...']`,
		`{"a":1,"bbbbbbbbbbbbbbbbbbb":2}`: `{'a': 1, '...': '...'}`,
		`{"a":[{"b":[1,2,3,4,5,6,7]}]}`:   `{'a': [{'b': '...'}]}`,
	} {
		require.Equal(t, want, string(AppendPython(nil, []byte(text), 22)))
	}
	nested := func(depth int, core string) string {
		return strings.Repeat("[", depth) + core + strings.Repeat("]", depth)
	}
	require.Equal(t, nested(maxPythonDepth, `'...'`), string(AppendPython(nil, []byte(nested(300, "")), 1024)))
}
