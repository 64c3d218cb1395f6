package node

import (
	"bytes"
	"fmt"
	"math/rand/v2"
	"path/filepath"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/hashicorp/raft"
	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/internal/testrig/faults/tally"
	"github.com/fdengine/fullduplex/jobs/internal/queue"
	"github.com/fdengine/fullduplex/jobs/wire"
)

// threeInMemory starts the nodes a, b and c on simulated disks, and waits until all are ready.
func threeInMemory(t *testing.T) *cluster {
	c := inMemory(t)
	c.start(c.peers...)
	c.ready(c.peers...)
	return c
}

// inMemory returns a cluster of the nodes a, b and c on simulated disks, without starting them.
func inMemory(t *testing.T) *cluster {
	c := newCluster(t, "a", "b", "c")
	c.disks = map[string]vfs.FS{}
	for _, addr := range c.peers {
		disk := vfs.NewCrashableMem()
		require.NoError(t, disk.MkdirAll(c.dirs[addr], 0o700))
		c.disks[addr] = disk.CrashClone(vfs.CrashCloneCfg{UnsyncedDataPercent: 100, RNG: rand.New(rand.NewPCG(0, 0))})
	}
	return c
}

func sizedSubmit(i, size int) wire.Submit {
	return wire.Submit{Job: wire.Job{ID: fmt.Sprint(i), Queue: "q", Payload: bytes.Repeat([]byte{byte(i)}, size)}}
}

func (c *cluster) commit(q wire.Request) {
	n := c.leader()
	_, err := n.Apply(n.Term(), q.Append(nil)).Wait()
	require.NoError(c.t, err)
}

func TestAcknowledgedJobSurvivesPowerCutOnAllNodes(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := threeInMemory(t)
		for round := range tally.Count(3, 6) {
			c.commit(sizedSubmit(round, 10_000))
			for _, addr := range c.peers {
				c.disks[addr] = c.disks[addr].(*vfs.MemFS).CrashClone(vfs.CrashCloneCfg{})
			}
			c.kill(c.peers...)
			c.start(c.peers[round%3], c.peers[(round+1)%3]) // any two nodes must have the job
			for i := range round + 1 {
				require.Equal(t, sizedSubmit(i, 10_000).Payload, c.job(fmt.Sprint(i)).Payload)
			}
			require.True(t, c.leader().save())
			c.start(c.peers[(round+2)%3])
			c.ready(c.peers...)
		}
	})
}

func TestLaggingNodeCatchesUpAfterBacklogIsReclaimed(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const jobs = 12
		c := threeInMemory(t)
		c.kill("c")
		a := c.leader()
		request := &raft.AppendEntriesRequest{}
		for i := range jobs {
			c.commit(sizedSubmit(i, wire.MaxPayload))
			request.Entries = append(request.Entries, &raft.Log{Index: a.raft.Load().LastIndex(), Term: a.Term()})
		}
		require.Error(t, a.transport.AppendEntries("c", "c", request, new(raft.AppendEntriesResponse)))
		require.Less(t, len(request.Entries), jobs/2, "a request is bounded in bytes")

		for i := 1; i < jobs; i++ {
			c.commit(wire.Cancel{ID: fmt.Sprint(i)})
		}
		time.Sleep(5 * upkeepInterval)
		dir, used := filepath.Join(c.dirs["a"], "pebble"), int64(0)
		names, err := c.disks["a"].List(dir)
		require.NoError(t, err)
		for _, name := range names {
			if info, err := c.disks["a"].Stat(filepath.Join(dir, name)); err == nil && filepath.Ext(name) == ".blob" {
				used += info.Size()
			}
		}
		require.Less(t, used, int64(2*minTrailing))

		c.start("c")
		c.until(func() bool { return c.node("c").machine.applied.Load() >= int64(a.store.SnapshotIndex()) })
		require.Greater(t, c.node("c").store.SnapshotIndex(), uint64(jobs))
		c.node("c").View(func(s *queue.State) { require.Equal(t, sizedSubmit(0, wire.MaxPayload).Payload, s.Get("0").Payload) })
	})
}
