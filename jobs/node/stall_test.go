package node

import (
	"sync"
	"sync/atomic"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs/errorfs"
	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/jobs/wire"
)

// hangingDisk wraps the disk of node addr. After hang is called, its syncs block until release is
// called.
func (c *cluster) hangingDisk(addr string) (hang, release func()) {
	var hanging atomic.Bool
	released := make(chan struct{})
	c.disks[addr] = errorfs.Wrap(c.disks[addr], errorfs.InjectorFunc(func(op errorfs.Op) error {
		if hanging.Load() && (op.Kind == errorfs.OpFileSync || op.Kind == errorfs.OpFileSyncData) {
			<-released
		}
		return nil
	}))
	release = sync.OnceFunc(func() { close(released) })
	c.t.Cleanup(release)
	return func() { hanging.Store(true) }, release
}

// These subtests run in real time, because synctest's clock does not advance while a goroutine
// waits for the store's lock.
func TestAStalledDisk(t *testing.T) {
	if testing.Short() {
		t.Skip("waits for the stall limit")
	}
	// stalled starts a cluster, blocks the disk of node a, submits a job, and waits until that node
	// reports the stall.
	stalled := func(t *testing.T, leader bool, peers ...string) (c *cluster, n *Node, result chan error, release func()) {
		t.Parallel()
		c, result = inMemory(t), make(chan error, 1)
		c.peers = peers
		hang, release := c.hangingDisk("a")
		c.start(peers...)
		c.ready(peers...)
		c.elect(map[bool]string{true: "a", false: "b"}[leader])
		n = c.leader()
		hang()
		pending := n.Apply(n.Term(), submit)
		c.wg.Go(func() {
			_, err := pending.Wait()
			result <- err
		})
		n = c.node("a")
		c.until(func() bool { return n.Stalls()[diskStalled].Active })
		require.ErrorContains(t, n.Ready(), "the disk is stalled")
		require.True(t, n.Healthy())
		return c, n, result, release
	}
	t.Run("deposes the leader", func(t *testing.T) {
		c, a, result, release := stalled(t, true, "a", "b", "c")
		require.ErrorIs(t, <-result, wire.Uncertain)
		require.ErrorIs(t, a.Refusal(), wire.NoMaster)
		require.Contains(t, a.Stalls(), Stall{Cause: "disk", Active: true, StepDowns: 1})
		require.Contains(t, c.log(), "the disk is stalled")
		c.submit("during")
		release()
		c.ready("a")
		require.NotNil(t, c.job("during"))
	})
	t.Run("makes a follower unready", func(t *testing.T) {
		c, _, result, release := stalled(t, false, "a", "b", "c")
		require.NoError(t, <-result)
		require.NotContains(t, c.log(), "stepping down")
		release()
		c.ready("a")
	})
	t.Run("is no progress in a snapshot", func(t *testing.T) {
		t.Parallel()
		c := inMemory(t)
		hang, _ := c.hangingDisk("c")
		c.start(c.peers...)
		c.ready(c.peers...)
		c.elect("a")
		c.kill("c")
		c.submit("missed")
		a := c.leader()
		require.True(t, a.save())
		require.NoError(t, a.store.DeleteRange(0, a.store.SnapshotIndex()))
		c.sever(a.o.Addr, "c", true)
		c.start("c")
		hang()
		c.sever(a.o.Addr, "c", false)
		c.until(func() bool { return c.node("c").Stalls()[diskStalled].Active })
		c.until(func() bool { return a.followerStalled(c.node("c").id(), a.Term()) })
	})
	t.Run("only delays a single node", func(t *testing.T) {
		c, _, result, release := stalled(t, true, "a")
		release()
		require.NoError(t, <-result)
		c.ready("a")
	})
}
