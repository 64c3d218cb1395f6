package rowtemplate

import (
	"bytes"
	"encoding/csv"
	"encoding/json"
	"math/rand/v2"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
	"go.uber.org/goleak"

	"github.com/fdengine/fullduplex/jobs/cmd/jobsub/internal/records"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

// render returns the payload of a table's one row, or the first error.
func render(t *testing.T, template string, names, cells []string) (string, error) {
	parsed, err := Parse(template)
	if err != nil {
		return "", err
	}
	var text bytes.Buffer
	require.NoError(t, csv.NewWriter(&text).WriteAll([][]string{append([]string{"row"}, names...), append([]string{"1"}, cells...)}))
	table, err := records.NewTable(&text, records.TableOptions{Delimiter: ',', HeaderLine: 1, Limit: 1 << 20, Payload: parsed.Bind, Notice: func(string) {}})
	if err != nil {
		return "", err
	}
	r, err := table.Next()
	require.NoError(t, err)
	return string(r.Data), r.Err
}

func TestCellsBecomeTheirType(t *testing.T) {
	const large = "123456789012345678901234567890"
	for kind, cases := range map[string]map[string]string{
		"int": {"42": "42", " 42\u00a0": "42", "007": "7", "42.0": "42", "42.00": "42", "+5": "5", "-05": "-5", "-0": "0", "000": "0", "1000.000": "1000",
			large: large, "1,50": "", "1,000": "", "1.000": "", "1 000": "", "1.23457E+15": "", "1e3": "", "1.5": "", "0x1f": "", "-": "", ".": "", "": "", "٤": ""},
		"number": {"1.50": "1.50", "007.5": "7.5", ".5": "0.5", "-.5": "-0.5", "5.": "5", "+1E-3": "1E-3", "1.23457E+15": "1.23457E+15", large: large,
			"1,50": "", "1,000": "", "1.2.3": "", "NaN": "", "Inf": "", "1e999": "", "1e": "", "e1": "", "5%": "", "$5": "", "1_0": ""},
		"bool": {"TRUE": "true", "t": "true", "Yes": "true", "y": "true", " 1 ": "true", "False": "false", "F": "false", "no": "false", "0": "false",
			"2": "", "maybe": "", "falsehood": "", " ": ""},
		"json":  {"[1, {\"a b\":\n\"\\\" \\\\\" }]": `[1,{"a b":"\" \\"}]`, "null": "null", large: large, "1,2": "", "1 2": "", `{"a":1`: "", "text": "", "": ""},
		"int?":  {"": "null", " ": "null", "3": "3", "NULL": ""},
		"json?": {"": "null", `""`: `""`},
	} {
		for cell, want := range cases {
			got, err := render(t, `"${Unit Price:`+kind+`}"`, []string{"unit_price"}, []string{cell})
			if want == "" {
				require.ErrorContains(t, err, `column "Unit Price" has `, "%s %q", kind, cell)
				continue
			}
			require.NoError(t, err, "%s %q", kind, cell)
			require.Equal(t, want, got, "%s %q", kind, cell)
		}
	}
}

func TestTemplateSyntax(t *testing.T) {
	names, cells := []string{"a", "dc:title", "x_y", "X-Y", ""}, []string{"7", ` "${a}" `, "1", "2", "last"}
	for template, want := range map[string]string{
		"{ \"k\" : [ \"${a:int}\" , \"${a}\" ],\n\"n\": 12345678901234567890.50 }": `{"k":[7,"7"],"n":12345678901234567890.50}`,
		`["$$${a}","$${a}","5$","$a","$$$$","${a}${a}-${a}"]`:                      `["$7","${a}","5$","$a","$$","77-7"]`,
		`{"$set":{"a":"${A}"},"e":{},"b":"${a:int}","c":[[],"${a}",null]}`:         `{"$set":{"a":"7"},"e":{},"b":7,"c":[[],"7",null]}`,
		`"\"\u00e9\n${dc:title}"`:                                                  `"\"é\n \"${a}\" "`,
		`["${X-Y:int}","${column_6}"]`:                                             `[2,"last"]`,
	} {
		got, err := render(t, template, names, cells)
		require.NoError(t, err, template)
		require.Equal(t, want, got)
	}
	for template, want := range map[string]string{
		``:                    "want one JSON value",
		`{"a":${a:int}}`:      "inside a string",
		`{"a":1} 2`:           "want one JSON value",
		`{"a":1,"a":2}`:       "duplicate",
		"\"\xff\"":            "UTF-8",
		`{"${a}":1}`:          "only a value",
		`"${a"`:               "not closed",
		`"${}"`:               "is missing",
		`"${:int}"`:           "is missing",
		`"n${a:int}"`:         "whole string",
		`"${a:int} "`:         "whole string",
		`"${a:integer}"`:      `unknown type "integer"`,
		`"${a:}"`:             `unknown type ""`,
		`["${b:int}","${c}"]`: `no column "c" among`,
		`"${xy}"`:             "give its exact name",
	} {
		_, err := render(t, template, names, cells)
		require.ErrorContains(t, err, want, template)
	}
}

// Whatever a cell holds, the row is corrupt, or the payload is the template with one value of the right
// type in the cell's place.
func TestNoCellChangesTheStructure(t *testing.T) {
	pieces := []string{`"`, `\`, `\"`, `\u0022`, ",", ":", "{", "}", "[", "]", `","admin":true,"x":"`, `],"y":[`, "${cell}", "$$", "\n", "\t", "\x00", "\x1f",
		" ", "\u2028", "é", "😀", "0", "1", "42", "-", "+", ".", "e", "true", "no", "null", "[1]", `{"k":"v"}`, `"s"`}
	decode := func(text string) (v any) {
		require.True(t, json.Valid([]byte(text)), text)
		d := json.NewDecoder(strings.NewReader(text))
		d.UseNumber()
		require.NoError(t, d.Decode(&v))
		return v
	}
	rnd, accepted := rand.New(rand.NewPCG(1, 2)), map[string]int{}
	for range 4000 {
		var cell string
		for range rnd.IntN(1 + rnd.IntN(7)) {
			cell += pieces[rnd.IntN(len(pieces))]
		}
		kind := []string{"", ":int", ":number", ":bool", ":json"}[rnd.IntN(5)]
		text, err := render(t, `{"a":["${cell`+kind+`}",1],"b":"<${cell}>"}`, []string{"cell"}, []string{cell})
		if err != nil {
			require.NotEmpty(t, kind, "text is never refused: %q", cell)
			continue
		}
		accepted[kind]++
		got := decode(text)
		value := got.(map[string]any)["a"].([]any)[0]
		require.Equal(t, map[string]any{"a": []any{value, json.Number("1")}, "b": "<" + cell + ">"}, got)
		switch kind {
		case "":
			require.Equal(t, cell, value)
		case ":json":
			require.Equal(t, decode(strings.TrimSpace(cell)), value)
		case ":bool":
			require.IsType(t, true, value)
		default:
			require.IsType(t, json.Number(""), value)
		}
	}
	require.Len(t, accepted, 5)
}

func TestEncodingARowDoesNotAllocate(t *testing.T) {
	template, err := Parse(`["${a}","${a:int}","${a:number}","${a:bool}","${a:json}"]`)
	require.NoError(t, err)
	encode, err := template.Bind(func(string) (int, error) { return 0, nil }, ',')
	require.NoError(t, err)
	dst, cells := make([]byte, 0, 100), [][]byte{[]byte("1")}
	require.Zero(t, testing.AllocsPerRun(10, func() { _, err = encode(dst, cells) }))
	require.NoError(t, err)
}

func TestTextType(t *testing.T) {
	names, cells := []string{"a", "none", "space", "dc", "dc:text", "b:text?"}, []string{` "7" `, "", " ", "short", "whole", ""}
	for template, want := range map[string]string{
		`["${a:text?}","${none:text?}","${space:text?}","${a:text?}"]`:  `[" \"7\" ",null," "," \"7\" "]`,
		`["${none:text?}","${none:int?}","${none:text}","<${a:text}>"]`: `[null,null,"","< \"7\" >"]`,
		`["${dc:text}","${dc:text?}","${dc:text:text?}"]`:               `["whole","short","whole"]`,
		`["${b:text?}","<${b:text?}>"]`:                                 `["","<>"]`,
		`"${none:text?}"`:                                               `null`,
	} {
		got, err := render(t, template, names, cells)
		require.NoError(t, err, template)
		require.Equal(t, want, got)
	}
	for template, want := range map[string]string{`"<${a:text?}>"`: "whole string", `"${c:text}"`: `no column "c"`, `"${:text}"`: "no column"} {
		_, err := render(t, template, names, cells)
		require.ErrorContains(t, err, want, template)
	}
}
