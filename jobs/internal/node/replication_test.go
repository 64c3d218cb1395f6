package node

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"
	"github.com/stretchr/testify/require"
)

// If the follower rejected the resend, the leader would search backward through its whole log, one
// entry per request.
func TestFollowerAcceptsResentEntriesAfterSnapshot(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := startThree(t)
		time.Sleep(time.Second)
		a, entry := c.leader(), new(raft.Log)
		require.NoError(t, a.store.GetLog(2, entry))
		request := &raft.AppendEntriesRequest{
			RPCHeader: raft.RPCHeader{ProtocolVersion: raft.ProtocolVersionMax, ID: []byte(a.id()), Addr: []byte("a")},
			Term:      a.Term(), PrevLogEntry: 1, PrevLogTerm: 1, Entries: []*raft.Log{entry},
		}
		var reply raft.AppendEntriesResponse
		require.NoError(t, a.transport.AppendEntries(c.node("b").id(), "b", request, &reply))
		require.True(t, reply.Success)
	})
}

// A deposed leader's uncommitted entries may reach beyond the snapshot that replaces them.
func TestFollowerReplicatesAfterSnapshotConflictingWithLog(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := threeInMemory(t)
		a := c.leader()
		c.kill("b", "c")
		for i := range 50 {
			a.Apply(a.Term(), sizedSubmit(i, 10).Append(nil))
		}
		synctest.Wait()
		stale := a.raft.Load().LastIndex()
		c.kill("a")
		c.start("b", "c")
		c.submit("before")
		leader := c.leader()
		require.True(t, leader.save())
		require.NoError(t, leader.store.DeleteRange(0, leader.store.SnapshotIndex()))
		require.Less(t, leader.store.SnapshotIndex(), stale)

		c.sever("a", leader.o.Addr, true) // a join request from node a would add a log entry
		c.start("a")
		a = c.node("a")
		c.until(func() bool { return a.store.SnapshotIndex() == leader.store.SnapshotIndex() })
		require.ErrorIs(t, a.store.GetLog(stale, new(raft.Log)), raft.ErrLogNotFound)
		c.sever("a", leader.o.Addr, false)
		c.submit("after")
		c.until(func() bool { return a.machine.applied.Load() == leader.machine.applied.Load() })
		c.elect("a")
		require.NotNil(t, c.job("after"))
		require.Nil(t, c.job("49"))
	})
}
