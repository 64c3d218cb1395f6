package node

import (
	"io"
	"testing"
	"testing/synctest"

	"github.com/hashicorp/raft"
	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/jobs/wire"
)

// Raft's main loop reads a snapshot without a deadline, and cannot vote or append meanwhile.
func TestAFollowerAbandonsAStalledSnapshot(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := threeInMemory(t)
		c.commit(sizedSubmit(0, wire.MaxPayload))
		leader := c.leader()
		others := leader.others(c.peers)
		require.True(t, leader.save())
		meta, data, err := leader.store.Snapshots().Open(leader.store.Snapshot().ID)
		require.NoError(t, err)
		defer data.Close()
		frozen, thaw := io.Pipe()
		defer thaw.CloseWithError(io.ErrClosedPipe)
		c.wg.Go(func() {
			_ = leader.transport.InstallSnapshot(c.node(others[0]).id(), raft.ServerAddress(others[0]), &raft.InstallSnapshotRequest{
				RPCHeader:       raft.RPCHeader{ProtocolVersion: raft.ProtocolVersionMax, ID: []byte(leader.id()), Addr: []byte(leader.o.Addr)},
				SnapshotVersion: meta.Version, Term: leader.Term(), LastLogIndex: meta.Index, LastLogTerm: meta.Term,
				Configuration: raft.EncodeConfiguration(meta.Configuration), Size: meta.Size,
			}, new(raft.InstallSnapshotResponse), io.MultiReader(io.LimitReader(data, meta.Size/2), frozen))
		})
		synctest.Wait()
		c.submit("later")
		c.until(func() bool { return c.node(others[0]).machine.applied.Load() == leader.machine.applied.Load() })
	})
}
