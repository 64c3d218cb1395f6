package store

import (
	"testing"

	"github.com/stretchr/testify/require"
)

func TestDropStaleSuffixRemovesEntriesConflictingWithSnapshot(t *testing.T) {
	for term, want := range map[uint64]uint64{2: 13, 3: 0} {
		r := filled(t)
		require.NoError(t, r.receive(10, 2))
		require.NoError(t, r.update(func(m *manifest, log *bounds) { m.Snapshot.Term, log.First = term, 11 }))
		require.NoError(t, r.DropStaleSuffix())
		last, err := r.LastIndex()
		require.NoError(t, err)
		require.Equal(t, want, last)
	}
}

func TestARepeatedSnapshotKeepsTheEntriesAfterIt(t *testing.T) {
	r := filled(t)
	require.NoError(t, r.receive(8, 2))
	r.requireHistory(13)
}
