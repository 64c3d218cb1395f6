package store

import (
	"fmt"
	"testing"

	"github.com/cespare/xxhash/v2"
	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/hashicorp/raft"
	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/jobs/wire"
)

func TestABackupRetainsOnlyTheEntriesBeforeIt(t *testing.T) {
	r := createReplica(t, openOn(t, vfs.NewMem(), "/"))
	stored := func(index uint64) bool { return r.Fill(&raft.Log{Index: index, Term: 2}) == nil }
	r.advance(5)
	backup := r.state.Snapshot()
	r.advance(9)
	for id := range 10 {
		require.NoError(t, r.commit(command(r.index+1, wire.Cancel{ID: fmt.Sprint(id)})))
	}
	require.NoError(t, r.checkpoint())
	require.False(t, stored(6))

	sum := xxhash.New()
	require.NoError(t, backup.Write(sum))
	require.Equal(t, digest(t, expectedState(t, 5)), sum.Sum64())
	backup.Release()
	require.NoError(t, r.Reclaim())
	require.False(t, stored(5))
}
