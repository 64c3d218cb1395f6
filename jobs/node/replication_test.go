package node

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"
	"github.com/stretchr/testify/require"
)

// When the reply to the first entries after a snapshot was lost, the follower rejected the retry,
// and the leader then searched backward through its whole log, one entry per request.
func TestAFollowerAcceptsARetryOfTheEntriesAfterItsSnapshot(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := three(t)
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
