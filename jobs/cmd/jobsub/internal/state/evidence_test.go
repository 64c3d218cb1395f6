package state

import (
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/require"
)

// Positions map to lines across gaps in both, and a late acknowledgment does not undo a loss.
func TestEvidenceSurvivesReopening(t *testing.T) {
	path := filepath.Join(t.TempDir(), "state")
	j, err := Open(path)
	require.NoError(t, err)
	require.NoError(t, j.Start(Origin{}))
	j.Sending(1000, 1)
	c := Counter{Target: "a, b #", Key: "k\n\xff", Number: 9, Time: 5, Recreatable: true}
	for _, at := range [][2]int64{{1, 3}, {2, 4}, {3, 5}, {4, 700}, {8, 701}, {9, 900}} {
		j.Evidence().Add(c, at[0], at[1])
	}
	require.NoError(t, j.Evidence().Mark([]Counter{c}, Outage))
	require.NoError(t, j.Evidence().Revoke(Set{[]Range{{900, 900}}}))
	j.Acked(1, 1000)
	require.NoError(t, j.Close())

	j, err = Open(path)
	require.NoError(t, err)
	defer j.Close()
	require.True(t, j.Past().Doubt(900))
	c.Status = Outage
	require.Equal(t, []Counter{c}, j.Evidence().Counters(c.Target))
	for position, want := range map[int64][]Range{0: {{3, 5}, {700, 701}}, 2: {{5, 5}, {700, 701}}, 7: {{701, 701}}, 8: nil} {
		lines, err := j.Evidence().LinesAfter(c.Key, position)
		require.NoError(t, err)
		require.ElementsMatch(t, want, lines.Ranges(), position)
	}
}

// That the second send of a line was not stored says nothing about the first.
func TestALineThatWasSentTwiceStaysInDoubt(t *testing.T) {
	path := filepath.Join(t.TempDir(), "state")
	j := begin(t, path)
	j.Sending(2, 1)
	j.Twice(2)
	require.NoError(t, j.Close())

	j = begin(t, path)
	require.NoError(t, j.Evidence().Correct(Set{}, Set{[]Range{{1, 2}}}, Set{}))
	require.NoError(t, j.Close())
	reloaded, err := Load(path)
	require.NoError(t, err)

	for _, past := range []*Past{j.Past(), reloaded} {
		require.False(t, past.Doubt(1))
		require.True(t, past.Doubt(2))
	}
}

// A job that was looked up has no known position, so it is at risk if any counter that was ahead goes back.
func TestLandedLinesDependOnEveryCounterThatIsAhead(t *testing.T) {
	j := begin(t, filepath.Join(t.TempDir(), "state"))
	defer j.Close()
	keys := []string{"first", "second"}
	for _, key := range keys {
		j.Evidence().Ahead(Counter{Target: key, Key: key, Number: 2}, 5)
	}
	j.Evidence().Landed(Set{[]Range{{7, 8}}})

	for _, key := range keys {
		lines, err := j.Evidence().LinesAfter(key, 4)
		require.NoError(t, err)
		require.Equal(t, []Range{{7, 8}}, lines.Ranges(), key)
	}
}
