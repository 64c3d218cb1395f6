package jsontext

import (
	"encoding/json"
	tokens "encoding/json/jsontext"
	"math"
	"net"
	"strconv"
	"strings"
	"testing"
	"unicode/utf8"

	"github.com/stretchr/testify/require"
	"go.uber.org/goleak"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

func nested(levels int) (v any) {
	for range levels {
		v = []any{v}
	}
	return v
}

func TestValuesKeepTheirType(t *testing.T) {
	type point struct {
		X int `json:"x"`
	}
	got, err := AppendArray(nil, []any{
		nil, true, -1, uint64(1 << 63), 1.0, float32(0.1), 1e21, math.Copysign(0, -1), "é\x00\"\\\n\ufffd", []string{"\ufffd", `\ufffd`},
		[]any(nil), []any{}, map[string]any{"b": 2.0, "a": map[string]any{}}, point{1}, json.RawMessage(" 1.50"), json.RawMessage(nil),
	}, MaxDepth)
	require.NoError(t, err)
	require.Equal(t, `[null,true,-1,9223372036854775808,1.0,0.1,1e+21,-0.0,"é\u0000\"\\\n�",["�","\\ufffd"],`+
		`null,[],{"a":{},"b":2.0},{"x":1}, 1.50,null]`, string(got))
}

func TestValuesThatWouldChangeAreRefused(t *testing.T) {
	cycle := map[string]any{}
	cycle["self"] = cycle
	raw := func(levels int) json.RawMessage {
		return json.RawMessage(strings.Repeat("[", levels) + `"[\"["` + strings.Repeat("]", levels))
	}
	for _, v := range []any{nested(MaxDepth), raw(MaxDepth), []any{raw(MaxDepth - 1)}} {
		_, err := AppendArray(nil, []any{v}, MaxDepth)
		require.NoError(t, err)
	}
	for i, v := range []any{
		"\xff", []string{"\xff"}, map[string]any{"\xff": 1}, json.RawMessage("\"\xff\""), []byte("a"), math.Inf(1), make(chan int),
		json.RawMessage(""), json.RawMessage("1,2"), nested(MaxDepth + 1), raw(MaxDepth + 1), []any{raw(MaxDepth)}, cycle,
	} {
		_, err := AppendArray(nil, []any{v}, MaxDepth)
		require.Error(t, err, "value %d", i)
	}
}

type (
	textMarshaler []byte
	// optional encodes its unexported value with encoding/json, as many wrapper types do.
	optional struct {
		value  string
		parent *optional
	}
	rawWrapper struct{ raw []byte }
	set        struct{ members map[string]bool }
	embedded   struct{ Name string }
	streamed   struct{ text string }
	appended   struct{ text string }
	constant   string
	// twoFaced writes its text as a key, and a constant as a value.
	twoFaced struct{ text string }
	// encoding/json prefers the embedded method of these two to their own.
	outrankedJSON struct{ streamed }
	outrankedText struct{ appended }
)

func (twoFaced) MarshalJSONTo(e *tokens.Encoder) error { return e.WriteToken(tokens.Null) }
func (f twoFaced) MarshalText() ([]byte, error)        { return []byte(f.text), nil }
func (outrankedJSON) MarshalJSON() ([]byte, error)     { return []byte("null"), nil }
func (outrankedText) MarshalText() ([]byte, error)     { return nil, nil }

func (s streamed) MarshalJSONTo(e *tokens.Encoder) error { return e.WriteToken(tokens.String(s.text)) }
func (a appended) AppendText(b []byte) ([]byte, error)   { return append(b, a.text...), nil }
func (constant) AppendText(b []byte) ([]byte, error)     { return append(b, 'c'), nil }

func (m textMarshaler) MarshalText() ([]byte, error) { return m, nil }
func (o *optional) MarshalJSON() ([]byte, error)     { return json.Marshal(o.value) }
func (s set) MarshalJSON() ([]byte, error)           { return json.Marshal(s.members) }
func (w rawWrapper) MarshalJSON() ([]byte, error)    { return w.raw, nil }

// encoding/json replaces an invalid byte with U+FFFD.
func TestInvalidTextIsRefusedWhereverItIs(t *testing.T) {
	holders := func(text string) []any {
		type named string
		cyclic := &optional{value: text}
		cyclic.parent = cyclic
		return []any{
			named(text), &text, []string{"a", text}, [1]string{text}, map[string]string{"a": text}, map[string]int{text: 1},
			struct{ A any }{text}, struct{ embedded }{embedded{text}}, struct{ *embedded }{&embedded{text}},
			struct {
				A string `json:",string"`
			}{text},
			textMarshaler(text), []textMarshaler{textMarshaler(text)}, cyclic, []optional{{value: text}},
			[]json.RawMessage{json.RawMessage(`"` + text + `"`)}, rawWrapper{[]byte(`"` + text + `"`)},
			streamed{text}, []*streamed{{text}}, appended{text}, map[appended]int{{text}: 1},
			outrankedJSON{streamed{text}}, outrankedText{appended{text}}, map[twoFaced]int{{text}: 1}, map[*twoFaced]int{{text}: 1},
			map[any]int{constant(text): 1},
			map[constant]int{constant(text): 1}, // a key of kind string is encoded without its methods
		}
	}
	for _, v := range append(holders("caf\xe9"), set{map[string]bool{"caf\xe9": true}}) {
		_, err := AppendArray(nil, []any{v}, MaxDepth)
		require.ErrorIs(t, err, errUTF8, "%T", v)
	}
	for _, v := range append(holders("caf\ufffd"), holders(`caf\ufffd`)...) {
		_, err := AppendArray(nil, []any{v}, MaxDepth)
		require.NoError(t, err, "%T", v)
	}
}

// escaping writes U+FFFD as an escape, as other JSON encoders do.
type escaping struct{ text string }

func (e escaping) MarshalJSON() ([]byte, error) {
	return []byte(strconv.QuoteToASCII(string([]rune(e.text)))), nil
}

func TestAnEscapedReplacementIsTracedToItsInput(t *testing.T) {
	_, err := AppendArray(nil, []any{escaping{"caf\xe9"}}, MaxDepth)
	require.ErrorIs(t, err, errUTF8)
	_, err = AppendArray(nil, []any{escaping{"caf\ufffd"}, set{map[string]bool{`caf\ufffd`: true}}}, MaxDepth)
	require.NoError(t, err)
}

func TestBytesThatAreNotEncodedAsTextMayBeInvalid(t *testing.T) {
	_, err := AppendArray(nil, []any{struct {
		Text    string
		Skipped string `json:"-"`
		hidden  string
		Binary  []byte
		Address net.IP
		Missing *optional
		NilKey  map[*appended]int
	}{NilKey: map[*appended]int{nil: 1}, Text: "\ufffd", Skipped: "\xff", hidden: "\xff", Binary: []byte{0xff}, Address: net.IPv4(255, 0, 0, 1)}}, MaxDepth)
	require.NoError(t, err)
}

func TestMembers(t *testing.T) {
	for object, want := range map[string][]string{
		`{}`: nil, ` { } `: nil, `[1]`: nil, `{"a"`: nil,
		` { "a" : [1, {"b":2}] , "\u0061":"}" } `: {`a=[1, {"b":2}]`, `a="}"`},
	} {
		var got []string
		for name, value := range Members([]byte(object)) {
			got = append(got, name+"="+string(value))
		}
		require.Equal(t, want, got, object)
	}
}

func TestHasLoneSurrogate(t *testing.T) {
	for text, want := range map[string]bool{`"\ud83d\ude00"`: false, `"\\ud83d"`: false, `"\ud83d"`: true, `"\ude00\ud83d"`: true, `"\ud83d\n"`: true} {
		require.Equal(t, want, HasLoneSurrogate([]byte(text)), text)
	}
}

func FuzzAppendString(f *testing.F) {
	f.Add("a\"\\\x00\n\x1f\x7f é 😀")
	f.Fuzz(func(t *testing.T, s string) {
		if utf8.ValidString(s) {
			var got string
			require.NoError(t, json.Unmarshal(AppendString(nil, s), &got))
			require.Equal(t, s, got)
		}
	})
}

const sample = ` {"a" : [1, -0.5e+3, 0E1, 10, true, false, null, {}, [ ]], "\u00e9\n\"": "\\é"} `

func requireCheckAgrees(t *testing.T, text []byte) {
	if want := json.Valid(text) && utf8.Valid(text); want != (Check(text) == nil) {
		t.Fatalf("%q: valid is %v, Check returned %v", text, want, Check(text))
	}
}

func TestCheckAgreesWithEncodingJSON(t *testing.T) {
	for at := range len(sample) {
		requireCheckAgrees(t, []byte(sample[:at]))
		requireCheckAgrees(t, []byte(sample[:at]+sample[at+1:]))
		for c := range 256 {
			requireCheckAgrees(t, append(append([]byte(sample[:at]), byte(c)), sample[at:]...))
			requireCheckAgrees(t, append(append([]byte(sample[:at]), byte(c)), sample[at+1:]...))
		}
	}
	for _, levels := range []int{maxPayloadDepth, maxPayloadDepth + 1} {
		requireCheckAgrees(t, []byte(strings.Repeat("[", levels)+strings.Repeat("]", levels)))
	}
}

func FuzzCheck(f *testing.F) {
	f.Add([]byte(sample))
	f.Fuzz(requireCheckAgrees)
}
