package jsontext

import (
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestInexactIntegerAtEachOffset(t *testing.T) {
	const odd = "9007199254740993"
	huge := strings.Repeat("9", 400)
	for text, want := range map[string]string{
		odd: odd, "-" + odd: "-" + odd, huge: huge,
		`[9007199254740992,12345678,` + odd + `,-` + odd + `]`: odd,
		`{"a\\":"\" ` + odd + ` ","b\\": ` + odd + `1}`:        odd + "1",
		`[18446744073709551616,1]`:                             "18446744073709551616", // exact, but JavaScript prints other digits
		`[9007199254740994]`:                                   "9007199254740994",

		`[9007199254740992,-9007199254740992,999999999999999]`:       "",
		`{"` + odd + `":"[\"x\",-` + odd + `]"}`:                     "",
		`[0.` + odd + `,` + odd + `.5,` + odd + `e0,1e-` + odd + `]`: "",
	} {
		for indent := range 33 {
			padded := strings.Repeat(" ", indent) + text
			integer, offset := InexactInteger([]byte(padded))
			require.Equal(t, want, string(integer), padded)
			require.True(t, strings.HasPrefix(padded[offset:], want))
		}
	}
}

func TestInexactIntegerAmongQuotedIDs(t *testing.T) {
	const odd = "9007199254740993"
	for length := 1; length < 30; length++ {
		ids := strings.Repeat(`"`+strings.Repeat("7", length)+`",`, 4)
		for short := range 12 {
			text := "[" + ids + `"` + strings.Repeat("7", short) + `",` + odd + "," + ids + "0]"
			integer, _ := InexactInteger([]byte(text))
			require.Equal(t, odd, string(integer), text)
		}
		integer, _ := InexactInteger([]byte("[" + ids + "0]"))
		require.Nil(t, integer)
	}
}
