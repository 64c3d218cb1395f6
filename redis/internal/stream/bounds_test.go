package stream

import (
	"testing"

	"github.com/stretchr/testify/require"
)

func TestBoundsAreInclusive(t *testing.T) {
	const last = "18446744073709551615"
	for r, want := range map[Range][2]string{
		{From: "-", To: "+"}:             {"-", "+"},
		{From: "(0-0", To: "7-1"}:        {"0-1", "7-1"},
		{From: "(5-9", To: "(7-1"}:       {"5-10", "7-0"},
		{From: "(5-" + last, To: "(7-0"}: {"6-0", "6-" + last},
	} {
		from, to := r.Bounds()
		require.Equal(t, want, [2]string{from, to})
	}
}

func TestRandomIDStaysInItsRange(t *testing.T) {
	const last = "18446744073709551615"
	for _, r := range [][2]string{{"5-9", "5-9"}, {"5-9", "5-12"}, {"5-9", "6-0"}, {"0-1", last + "-" + last}} {
		for range 100 {
			id := randomID(r[0], r[1])
			require.False(t, above(r[0], id) || above(id, r[1]), "%s is outside %v", id, r)
		}
	}
}
