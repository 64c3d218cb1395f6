package node

import (
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs/errorfs"
	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/internal/testrig/testserver"
	"github.com/fdengine/fullduplex/jobs/internal/queue"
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

// pinLeader makes node addr the leader, and keeps the others from starting an election until unpin is
// called. On a busy machine, late heartbeats would otherwise move the leadership.
func (c *cluster) pinLeader(addr string) (unpin func()) {
	setOthers := func(timeout time.Duration) {
		for _, other := range c.peers {
			if n := c.node(other); other != addr {
				require.NoError(c.t, n.setTimeouts(n.raft.Load(), timeout))
			}
		}
	}
	unpin = func() { setOthers(c.node(addr).o.Failover) }
	c.until(func() bool {
		unpin()
		c.elect(addr)
		setOthers(time.Hour)
		n := c.node(addr)
		return n.Read(n.Term()).Do(func(*queue.State) {}) == nil
	})
	return unpin
}

// submitToAnyLeader is submit for tests in real time, where a term can end at any moment.
func (c *cluster) submitToAnyLeader(id string) {
	c.until(func() bool {
		n := c.leader()
		_, err := n.Apply(n.Term(), wire.Submit{Job: wire.Job{ID: id, Queue: "q"}}.Append(nil)).Wait()
		return err == nil
	})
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
		for _, addr := range peers {
			o := Options{Addr: addr, Peers: peers}
			if !leader && addr == "b" {
				o.Failover = time.Minute // on a busy machine, a short lease would expire and fail the write
			}
			c.open(o)
		}
		c.ready(peers...)
		unpin := c.pinLeader(map[bool]string{true: "a", false: "b"}[leader])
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
		if leader && len(peers) > 1 {
			c.until(func() bool { return n.Term() == 0 })
			unpin()
		}
		return c, n, result, release
	}
	t.Run("deposes the leader", func(t *testing.T) {
		c, a, result, release := stalled(t, true, "a", "b", "c")
		require.ErrorIs(t, <-result, wire.Uncertain)
		require.ErrorIs(t, a.Refusal(), wire.NoMaster)
		require.Contains(t, a.Stalls(), Stall{Cause: "disk", Active: true, StepDowns: 1})
		require.Contains(t, c.log(), "the disk is stalled")
		c.submitToAnyLeader("during")
		release()
		c.ready("a")
		c.until(func() (stored bool) {
			a.View(func(s *queue.State) { stored = s.Get("during") != nil })
			return stored
		})
	})
	t.Run("makes a follower unready", func(t *testing.T) {
		c, _, result, release := stalled(t, false, "a", "b", "c")
		require.NoError(t, <-result, "the write in flight")
		c.submit("during")
		require.NotContains(t, c.log(), "stepping down so that another node can lead")
		release()
		c.ready("a")
	})
	t.Run("is no progress in a snapshot", func(t *testing.T) {
		t.Parallel()
		// The term must last, because a node with a stalled disk cannot enter the next one.
		testserver.EscalateFrom(t, time.Second, func(failover time.Duration) bool {
			c := inMemory(t)
			hang, _ := c.hangingDisk("c")
			c.open(Options{Addr: "a", Peers: c.peers, Failover: failover})
			c.start("b", "c")
			c.ready(c.peers...)
			c.pinLeader("a")
			c.kill("c")
			c.submitToAnyLeader("missed")

			a := c.leader()
			term := a.Term()
			require.True(t, a.save())
			require.NoError(t, a.store.DeleteRange(0, a.store.SnapshotIndex()))
			c.sever(a.o.Addr, "c", true)
			c.start("c")
			hang()
			c.sever(a.o.Addr, "c", false)

			deposed := func() bool { return term == 0 || a.Term() != term }
			c.until(func() bool { return deposed() || c.node("c").Stalls()[diskStalled].Active })
			c.until(func() bool { return deposed() || a.followerStalled(c.node("c").id(), term) })
			return !deposed()
		})
	})
	t.Run("only delays a single node", func(t *testing.T) {
		c, _, result, release := stalled(t, true, "a")
		release()
		require.NoError(t, <-result)
		c.ready("a")
	})
}
