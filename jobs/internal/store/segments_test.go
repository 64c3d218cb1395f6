package store

import (
	"math/rand/v2"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/hashicorp/raft"
	"github.com/stretchr/testify/require"
)

func TestLoadReturnsTheSameBytesInAnyOrderOfReads(t *testing.T) {
	t.Parallel()
	disk, rnd := vfs.NewMem(), rand.New(rand.NewPCG(1, 1))
	logs := []*raft.Log{command(2, submit(2, 100_000)), command(3, submit(3, 100)), command(4, submit(4, 50_000))}
	r := createReplica(t, openOn(t, disk, "/"))
	require.NoError(t, r.StoreLogs(logs))
	require.NoError(t, r.Close())

	s := openOn(t, disk, "/") // reopen the store to empty its entry cache
	for range 100 * *effort {
		l, most := logs[rnd.IntN(len(logs))], 1<<rnd.IntN(17)
		for at, n := rnd.IntN(len(l.Data)), 0; at < len(l.Data) && n < 20; n++ {
			ref := DataRef(l, at)
			ref.Size = min(ref.Size, []uint32{uint32(1 + rnd.IntN(most)), chunkSize - ref.Offset%chunkSize}[rnd.IntN(2)])
			got, err := s.Load([]byte("x"), ref)
			require.NoError(t, err)
			require.Equal(t, append([]byte("x"), l.Data[at:][:ref.Size]...), got)
			at += int(ref.Size) + rnd.IntN(2)*rnd.IntN(most)
		}
	}
}
