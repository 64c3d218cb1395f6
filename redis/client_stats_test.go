package redis

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/cluster"
)

func TestCountersDoNotFallWhenAShardLeaves(t *testing.T) {
	t.Parallel()
	nodes, c := startCluster(t)
	slot, added := int(cluster.Slot([]byte("a"))), nodes.Add(nil)
	nodes.MoveSlots(slot, slot, nodes.Master(slot), added)
	for range 1000 {
		do(t, c, Get("a"))
	}
	leaving, last := c.MasterOf([]byte("a")), c.Stats()
	nodes.Remove(added, nodes.Master(0))
	timeout := time.After(time.Minute)
	for after := 0; after < 10; {
		c.RefreshTopology()
		select {
		case <-leaving.Done():
			after++
		case <-time.After(10 * time.Millisecond):
		case <-timeout:
			t.Fatal("the shard's client is still open")
		}
		do(t, c, Get("b"))
		now := c.Stats()
		require.Greater(t, now.Engine.Accepted, last.Engine.Accepted)
		require.GreaterOrEqual(t, now.Pool.Dials, last.Pool.Dials)
		last = now
	}
	require.Less(t, last.Engine.Accepted-c.MasterOf([]byte("b")).Stats().Engine.Accepted, uint64(2000), "counted once")
	require.NotContains(t, last.Engine.State, "closed")
}
