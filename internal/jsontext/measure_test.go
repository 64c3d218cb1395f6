package jsontext

import (
	"encoding/json"
	"math"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

type inner struct{ Text string }

type hidden struct{ Text string }

func (*hidden) MarshalJSON() ([]byte, error) { return []byte("0"), nil }

type outer struct {
	*inner
	Named    inner  `json:"n"`
	Skipped  string `json:"-"`
	Optional []int  `json:",omitempty"`
	Custom   hidden
	private  string
}

func TestMeasureIsACloseLowerBound(t *testing.T) {
	long := strings.Repeat("x", 1000)
	for i, value := range []any{
		strings.Repeat(` \`, 300),
		nil, 7, 1.5, long, strings.Repeat("\x01\n\"é", 300), json.RawMessage(`"` + long + `"`), time.Now(),
		[]any{long, []any(nil), map[string]any{long: long}}, []string{long}, [2]string{long}, make([]int, 1000), map[int]string{1: long},
		struct{ Data []byte }{[]byte(long)}, struct{ Raw json.RawMessage }{json.RawMessage(`"` + long + `"`)}, struct{ Any any }{&long},
		&outer{&inner{long}, inner{long}, long, nil, hidden{long}, long}, outer{Custom: hidden{long}}, (*outer)(nil),
	} {
		text, err := AppendArray(nil, []any{value}, MaxDepth)
		require.NoError(t, err)
		size, err := MeasureArray([]any{value}, len(text))
		require.NoError(t, err)
		require.LessOrEqual(t, size, len(text), "value %d", i)
		require.Greater(t, size, len(text)-50, "value %d", i)
	}
}

type (
	record struct {
		Body   string  `json:"body"`
		Parent *record `json:"parent"`
	}
	summary struct {
		*record
		Body   *struct{} `json:"body,omitempty"`
		Parent int       `json:"parent"`
	}
	twin   struct{ Text string }
	tagged struct {
		Other string `json:"Text"`
	}
	retagged tagged
	chain    struct {
		*chain
		Text string
	}
	maybe struct{ Text string }
	brief struct{ Text string }
	Label string
)

func (*maybe) IsZero() bool { return true }

func (brief) MarshalJSON() ([]byte, error) { return []byte("0"), nil }

type briefText struct{ Text string }

func (briefText) MarshalText() ([]byte, error) { return []byte("0"), nil }

func TestMeasureCountsOnlyWhatIsEncoded(t *testing.T) {
	long := strings.Repeat("x", 1000)
	loop, self := &record{Body: long}, &chain{Text: long}
	loop.Parent, self.chain = loop, self
	for name, value := range map[string]any{
		"hidden fields": summary{record: loop}, "embedded in itself": self,
		"MarshalJSONTo": struct {
			streamed
			Body string
		}{Body: long},
		"AppendText": struct {
			appended
			Body string
		}{Body: long},
		"hidden behind the option embed": struct {
			Inner struct{ Body string } `json:",embed"`
			Body  string
		}{Inner: struct{ Body string }{long}},
		"a map with the option embed": struct {
			AVeryLongName map[string]int `json:",embed"`
		}{},
		"behind the option embed": struct {
			Inner struct{ Body string } `json:",embed"`
		}{struct{ Body string }{long}},
		"the option embed beside a name": struct {
			Inner map[string]string `json:"in,embed"`
		}{map[string]string{"a": long}},
		"a full map with the option embed": struct {
			AVeryLongName map[string]string `json:",embed"`
		}{map[string]string{"a": long}},
		"raw JSON with the option embed": struct {
			Rest json.RawMessage `json:",embed"`
		}{json.RawMessage(`{"a":"` + long + `"}`)},
		"a long number": json.Number(strings.Repeat("1", 1000)),
		"numbers":       slices.Repeat([]any{json.Number("1")}, 100),
		"spaces":        []json.RawMessage{json.RawMessage("[" + strings.Repeat(" \t\r\n", 100) + "]")},
		"a tie": struct {
			inner
			twin
		}{inner{long}, twin{long}},
		"a tie of tags": struct {
			*tagged
			*retagged
		}{&tagged{long}, &retagged{long}},
		"a tag breaks the tie": struct {
			inner
			tagged
		}{inner{long + long}, tagged{long}},
		"embedded under a name": struct {
			inner `json:"in"`
		}{inner{long}},
		"embedded text":  struct{ Label }{Label(long)},
		"its own method": brief{long},
		"its own text":   briefText{long},
		"long keys":      map[string]int{long: 1},
		"empty, but not nil": slices.Repeat([]struct {
			List []int          `json:",omitempty"`
			Map  map[string]int `json:",omitempty"`
		}{{[]int{}, map[string]int{}}}, 20),
		"optional, but not empty": struct {
			List []string `json:",omitempty"`
			Text string   `json:",omitempty"`
		}{[]string{long}, long},
		"empty, but not optional": struct{ AVeryLongNameOfAFieldThatIsEncodedEvenIfItsValueIsEmpty int }{},
		"IsZero of a pointer": struct {
			Value *maybe `json:",omitzero"`
		}{&maybe{long}},
		"omitzero": struct {
			Value string `json:",omitzero"`
		}{long},
		"omitempty ignores IsZero": struct {
			Value maybe `json:",omitempty"`
		}{maybe{long}},
		"embedded under a name, beside its own field": struct {
			inner `json:"in"`
			Text  string
		}{inner{long}, long},
		"IsZero": struct {
			Value maybe `json:",omitzero"`
		}{maybe{long}},
	} {
		text, err := AppendArray(nil, []any{value}, MaxDepth)
		require.NoError(t, err, name)
		size, err := MeasureArray([]any{value}, math.MaxInt32)
		assert.NoError(t, err, name)
		assert.LessOrEqual(t, size, len(text), name)
		assert.Greater(t, size, len(text)-50, name)
	}
}

// A walk that stops at the limit itself would let the rest of a value through to the encoder.
func TestMeasureExceedsEveryLowerLimit(t *testing.T) {
	values := []any{"a", "b", "c", "d"}
	for name, measure := range map[string]func(limit int) (int, error){
		"array":  func(limit int) (int, error) { return MeasureArray(values, limit) },
		"object": func(limit int) (int, error) { return MeasureObject(map[string]any{"a": values}, limit) },
	} {
		for limit := range len(`["a","b","c","d"]`) {
			size, err := measure(limit)
			require.NoError(t, err)
			require.Greater(t, size, limit, name)
		}
	}
}

func TestMeasureAllowsTheDepthThatAppendAllows(t *testing.T) {
	type box struct{ In any }
	for name, wrap := range map[string]func(any) any{
		"array": func(v any) any { return []any{v} }, "object": func(v any) any { return map[string]any{"a": v} },
		"struct": func(v any) any { return &box{v} }, "typed": func(v any) any { return [1]any{v} },
		"typed map":    func(v any) any { return map[int]any{1: v} },
		"embedded map": func(v any) any { return withRest{map[string]any{"a": v}} },
	} {
		var value any
		for depth := range MaxDepth + 2 {
			_, appendErr := AppendArray(nil, []any{value}, MaxDepth)
			_, err := MeasureArray([]any{value}, math.MaxInt32)
			require.Equal(t, appendErr, err, "%s at depth %d", name, depth)
			value = wrap(value)
		}
	}
}

// Without the memory of large parts, this walk would not end.
func TestMeasureVisitsASharedPartOnce(t *testing.T) {
	type pair struct{ A, B *pair }
	var plain any
	var typed *pair
	for range 90 {
		plain, typed = []any{plain, plain}, &pair{typed, typed}
	}

	const limit = math.MaxInt / 16
	for _, value := range []any{plain, typed} {
		size, err := MeasureArray([]any{value}, limit)
		require.NoError(t, err)
		require.Greater(t, size, limit)
	}
}

// Slices of one array share their address, but not their size.
func TestMeasureTellsAPrefixFromItsSlice(t *testing.T) {
	all := slices.Repeat([]string{strings.Repeat("x", 1000)}, 100)
	values := []any{all, all, all[:1]}
	text, err := AppendArray(nil, values, MaxDepth)
	require.NoError(t, err)
	size, err := MeasureArray(values, math.MaxInt32)
	require.NoError(t, err)
	require.LessOrEqual(t, size, len(text))
}

// The encoder would overflow the stack.
func TestMeasureRefusesACycleOfPointers(t *testing.T) {
	var cycle any
	cycle = &cycle
	for _, value := range []any{cycle, withRest{map[string]any{"a": cycle}}} {
		_, err := MeasureArray([]any{value}, math.MaxInt32)
		require.ErrorContains(t, err, "nested more than")
	}

	var chain any = "x"
	for range 400 {
		chain = new(chain)
	}
	_, err := MeasureArray([]any{chain}, math.MaxInt32)
	require.NoError(t, err)
}

type (
	withRest struct {
		Rest map[string]any `json:",embed"`
	}
	embedding[T any] struct {
		Field T `json:",embed"`
	}
	customMap map[string]any
)

func (customMap) MarshalJSON() ([]byte, error) { return []byte("{}"), nil }

func TestMeasureRefusesAMisuseOfEmbed(t *testing.T) {
	for _, value := range []any{
		embedding[int]{}, embedding[map[int]any]{}, embedding[map[constant]any]{}, embedding[customMap]{}, embedding[*streamed]{},
		struct {
			withRest
			embedding[json.RawMessage]
		}{},
		struct {
			withRest
			Outer map[string]any `json:",embed"`
		}{},
	} {
		_, err := MeasureArray([]any{value}, math.MaxInt32)
		require.ErrorContains(t, err, "misuses the option embed", "%T", value)
	}
	_, err := MeasureArray([]any{embedding[*map[Label]int]{}, embedding[*withRest]{}}, math.MaxInt32)
	require.NoError(t, err)
}
