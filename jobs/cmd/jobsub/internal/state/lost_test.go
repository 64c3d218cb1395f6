package state

import (
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestLostLinesAreInDoubt(t *testing.T) {
	path := filepath.Join(t.TempDir(), "state")
	j := begin(t, path)
	j.Sending(20, 0xabc)
	j.Acked(1, 10)
	j.Known(2)
	j.Known(9)
	require.NoError(t, j.Flush())
	j.Acked(11, 20) // flushed in the same record as the Lost calls below
	j.Lost(8, 12)
	j.Lost(15, 16)
	j.Acked(16, 16) // overrides the earlier Lost for line 16
	require.NoError(t, j.Close())

	j = begin(t, path)
	p := j.Past()
	require.Equal(t, []Range{{1, 7}, {13, 14}, {16, 20}}, p.Acked.Ranges())
	require.Equal(t, []Range{{2, 2}}, p.Known.Ranges())
	require.Equal(t, []Range{{8, 12}, {15, 15}}, p.Lost.Ranges())
	require.EqualValues(t, 6, p.Doubts())
	j.Acked(8, 12)
	require.NoError(t, j.Close())

	p, err := Load(path)
	require.NoError(t, err)
	require.Equal(t, []Range{{15, 15}}, p.Lost.Ranges())
	require.EqualValues(t, 1, p.Doubts())
}

func TestRemoveRange(t *testing.T) {
	all := Set{[]Range{{2, 4}, {6, 6}, {8, 11}}}
	for first := range int64(13) {
		for last := range int64(13) {
			var want Set
			for n := range int64(13) {
				if all.Has(n) && (n < first || n > last) {
					want.Add(n, n)
				}
			}
			got := all.Clone()
			got.RemoveRange(first, last)
			require.ElementsMatch(t, want.Ranges(), got.Ranges(), "%d-%d", first, last)
		}
	}
}
