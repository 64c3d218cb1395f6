package store

import (
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/stretchr/testify/require"
)

func TestVoteIsStoredAtomically(t *testing.T) {
	disk := vfs.NewCrashableMem()
	s := createReplica(t, openOn(t, disk, "/"))
	requireStored := func(term uint64, candidate string) {
		t.Helper()
		after := openOn(t, disk.CrashClone(vfs.CrashCloneCfg{}), "/")
		gotTerm, _ := after.GetUint64([]byte("LastVoteTerm"))
		gotCandidate, _ := after.Get([]byte("LastVoteCand"))
		require.Equal(t, term, gotTerm)
		require.Equal(t, candidate, string(gotCandidate))
	}
	require.NoError(t, s.SetUint64([]byte("LastVoteTerm"), 2))
	require.NoError(t, s.Set([]byte("LastVoteCand"), []byte("a")))
	require.NoError(t, s.SetUint64([]byte("LastVoteTerm"), 3))
	require.NoError(t, s.UpdateIdentity(func(*Identity) {}))
	require.NoError(t, s.SetUint64([]byte("CurrentTerm"), 4)) // a heartbeat can arrive during a vote
	requireStored(2, "a")
	require.NoError(t, s.Set([]byte("LastVoteCand"), []byte("b")))
	requireStored(3, "b")
}
