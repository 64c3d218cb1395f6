package records

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/internal/testrig/faults/tally"
)

// requireCutLikeDecoder fails unless Cut and its slow path, decode, return the same result and error
// message. It reports whether text starts with a JSON value.
func requireCutLikeDecoder(t *testing.T, text []byte) bool {
	var tokenizer Tokenizer
	wantValue, wantRest, wantErr := tokenizer.decode(text)
	value, rest, err := tokenizer.Cut(text)
	same := string(value) == string(wantValue) && string(rest) == string(wantRest) && fmt.Sprint(err) == fmt.Sprint(wantErr)
	if !same {
		t.Fatalf("%q: got %q, %q, %v; want %q, %q, %v", text, value, rest, err, wantValue, wantRest, wantErr)
	}
	return err == nil
}

var scalars = []string{
	"0", "-0", "12", "-1.5", "1e9", "1.0E-07", "1e999", "true", "false", "null", `""`, `"a"`, `"longer than one word of eight"`,
	`"\"\\\/\b\f\n\r\t"`, `"\u00e9\uD83D\ude00"`, `"\ud800"`, `"\udc00\ud800x"`, `"\ud800\u0041"`, "\"é\x7f\"", "\"\xff\xc3\"", "\"\xe2\x82\"",
}

func randomValue(r *rand.Rand, depth int) string {
	space := func() string { return []string{"", "", "", " ", "\t", "\r\n"}[r.IntN(6)] }
	kind := r.IntN(4)
	if depth == 0 || kind > 1 {
		return space() + scalars[r.IntN(len(scalars))] + space()
	}
	members := make([]string, r.IntN(4))
	for i := range members {
		members[i] = randomValue(r, depth-1)
		if kind == 1 {
			members[i] = space() + `"` + strings.Repeat("k", r.IntN(12)) + `"` + space() + ":" + members[i]
		}
	}
	return space() + "[{"[kind:kind+1] + strings.Join(members, ",") + space() + "]}"[kind:kind+1] + space()
}

func TestCutAgreesWithTheDecoder(t *testing.T) {
	rounds := tally.Count(8000, 200_000)
	const marks = "\"\\{}[],:.-+eEu019aftn \t\n\f\x00\x1f\x80\xff"
	r, accepted := rand.New(rand.NewPCG(1, 2)), 0
	for range rounds {
		text := []byte(randomValue(r, 3))
		for edits := r.IntN(3); edits > 0 && len(text) > 0; edits-- {
			at, mark := r.IntN(len(text)), marks[r.IntN(len(marks))]
			switch r.IntN(4) {
			case 0:
				text[at] = mark
			case 1:
				text = slices.Insert(text, at+r.IntN(2), mark)
			case 2:
				text = slices.Delete(text, at, at+1)
			default:
				text = text[:at]
			}
		}
		if requireCutLikeDecoder(t, text) {
			accepted++
		}
	}
	require.InDelta(t, rounds/2, accepted, float64(rounds/4), "both outcomes must be common")
}

func TestCutAgreesOnEveryByteOfAString(t *testing.T) {
	for _, before := range []string{"", `\`, `\u00e`, `\ud800`, `\ud800\`, `\ud800\udc0`, "\xe2"} {
		for offset := range 18 {
			for c := range 256 {
				requireCutLikeDecoder(t, []byte(`"`+strings.Repeat("a", offset)+before+string([]byte{byte(c)})+`12345678"`))
			}
		}
	}
}

func TestCutAgreesOnDeepNesting(t *testing.T) {
	for _, depth := range []int{quickDepth, quickDepth + 1, 10_000, 10_001} {
		accepted := requireCutLikeDecoder(t, []byte(strings.Repeat("[", depth)+strings.Repeat("]", depth)))
		require.Equal(t, depth <= 10_000, accepted)
	}
}

func FuzzCutAgreesWithTheDecoder(f *testing.F) {
	for _, seed := range append([]string{"", " [1, {\"a\": null}] x", `{"a":1,"a":2}`, "01", "1.", "truex"}, scalars...) {
		f.Add([]byte(seed))
	}
	f.Fuzz(func(t *testing.T, text []byte) { requireCutLikeDecoder(t, text) })
}
