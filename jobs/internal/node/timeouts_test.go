package node

import (
	"fmt"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs/errorfs"
	"github.com/stretchr/testify/require"
)

// slowDisks returns a function that sets how long each sync takes on all nodes.
func (c *cluster) slowDisks() (set func(time.Duration)) {
	var delay atomic.Int64
	for addr, disk := range c.disks {
		c.disks[addr] = errorfs.Wrap(disk, errorfs.InjectorFunc(func(op errorfs.Op) error {
			if op.Kind == errorfs.OpFileSync || op.Kind == errorfs.OpFileSyncData {
				time.Sleep(time.Duration(delay.Load()))
			}
			return nil
		}))
	}
	c.t.Cleanup(func() { delay.Store(0) })
	return func(d time.Duration) { delay.Store(int64(d)) }
}

// A vote needs three or four syncs, which on these disks take longer than the longest initial
// election timeout. The test runs in real time, like TestAStalledDisk.
func TestElectionSucceedsOnSlowDisks(t *testing.T) {
	if testing.Short() {
		t.Skip("waits for several elections")
	}
	const failover = 300 * time.Millisecond
	for _, voters := range []int{2, 3} {
		t.Run(fmt.Sprint(voters, " voters up"), func(t *testing.T) {
			t.Parallel()
			c := inMemory(t)
			setSync := c.slowDisks()
			for _, addr := range c.peers {
				c.open(Options{Addr: addr, Peers: c.peers, Failover: failover})
			}
			c.ready(c.peers...)
			c.submitToAnyLeader("before")
			old := c.leader()
			setSync(failover)
			if voters == 2 {
				c.kill(old.o.Addr)
			} else {
				old.transport.Resign(old.Term(), 0)
			}
			c.submitToAnyLeader("after")
			require.NotContains(t, c.log(), "jobd recover")
			for _, addr := range c.peers {
				if n := c.node(addr); n != nil { // the timeouts must return to their configured value
					c.until(func() bool {
						config := n.raft.Load().ReloadableConfig()
						return config.HeartbeatTimeout == failover && config.ElectionTimeout == failover
					})
				}
			}
		})
	}
}

// No election rounds start without a quorum, so a long partition must not delay the election that
// follows it.
func TestPartitionDoesNotSlowTheNextElection(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := threeInMemory(t)
		partition := func(cut bool) {
			for _, from := range c.peers {
				for _, to := range c.peers {
					c.sever(from, to, cut)
				}
			}
		}
		partition(true)
		time.Sleep(time.Minute)
		require.ErrorContains(t, c.node("b").Ready(), "this node reaches 1 of 3 voters")
		require.NotContains(t, c.log(), "jobd recover")
		partition(false)
		began := time.Now()
		c.leader()
		require.Less(t, time.Since(began), 5*time.Second)
	})
}
