package textfile

import (
	"testing"

	"github.com/stretchr/testify/require"
)

func TestSameSecretComparesDecodedText(t *testing.T) {
	groups := [][]string{
		{"ab", "\ufeffab", "\ufeff ab", "\xff\xfea\x00b\x00\n\x00", "\xfe\xff\x00a\x00b\x00"},
		{"ac", "\ufeffac"}, {"ab "}, {""}, {"\ufeff"}, {"\xff\xfe \x00"},
		{"\xff\xfea\x00b\x00\x00\xdc1"}, {"\xff\xfea\x00b\x00\x00\xdc2"}, // binary secrets: a BOM followed by invalid UTF-16
	}
	for i, group := range groups {
		for k, other := range groups {
			for _, secret := range other {
				require.Equal(t, i == k, SameSecret(group[0], secret), "%q and %q", group[0], secret)
			}
		}
	}
}
