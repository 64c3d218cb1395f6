package node

import (
	"encoding/binary"
	"fmt"
	"math/rand/v2"
	"sync"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/cockroachdb/pebble/v2/vfs/errorfs"
	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/jobs/internal/store"
)

// elect makes a running node the leader.
func (c *cluster) elect(addr string) {
	c.until(func() bool {
		if c.node(addr).Term() == 0 {
			c.node(addr).transport.Campaign()
			time.Sleep(4 * tickInterval)
		}
		return c.node(addr).Term() != 0
	})
}

// staleVote returns a stopped cluster in which node b last voted for node a, and node a lacks an
// acknowledged job.
func staleVote(t *testing.T) *cluster {
	c := threeInMemory(t)
	c.kill("c")
	c.node("a").transport.Campaign()
	synctest.Wait()
	c.elect("a")
	c.kill("b")
	c.start("c")
	c.ready("c")
	c.elect("c")
	c.start("b")
	c.ready("a", "b")
	c.kill("a")
	c.submit("acknowledged")
	c.kill("b", "c")
	return c
}

// requireStaleNodeLoses makes node a request node b's vote without a pre-vote, and checks that the
// acknowledged job, which node a lacks, survives.
func (c *cluster) requireStaleNodeLoses() {
	c.start("a", "b")
	c.node("a").transport.Campaign()
	require.NotNil(c.t, c.job("acknowledged"))
	c.start("c")
	c.ready(c.peers...)
	require.NotNil(c.t, c.job("acknowledged"))
}

// powerCutter injects a power cut into a disk just before a chosen write.
type powerCutter struct {
	sync.Mutex
	disk  *vfs.MemFS
	rnd   *rand.Rand
	left  int        // counts writes down to the power cut; 0 or less if not armed
	after *vfs.MemFS // disk contents after the power cut; nil until then
}

func (f *powerCutter) inject(op errorfs.Op) error {
	f.Lock()
	defer f.Unlock()
	if op.Kind.ReadOrWrite() != errorfs.OpIsWrite {
		return nil
	}
	f.left--
	if f.left == 0 {
		f.after = f.disk.CrashClone(vfs.CrashCloneCfg{UnsyncedDataPercent: 50 * f.rnd.IntN(3), RNG: f.rnd})
	}
	if f.after != nil {
		return syscall.EIO
	}
	return nil
}

// cutDuring calls do, and cuts the power just before the nth disk write, where n is the writes
// argument. It returns the disk contents after the cut, or nil if do made fewer writes.
func (f *powerCutter) cutDuring(writes int, do func()) *vfs.MemFS {
	f.Lock()
	f.left = writes
	f.Unlock()
	do()
	f.Lock()
	defer f.Unlock()
	f.left = 0
	return f.after
}

// A node may crash between any two writes of an election, as the candidate or as a voter. A node that
// lacks an acknowledged job then stands for election, and must lose.
func TestAnElectionSurvivesACrashAtEveryWrite(t *testing.T) {
	for _, candidate := range []string{"b", "c"} {
		for write, crashed := 1, true; crashed; write++ {
			require.Less(t, write, 100)
			crashed = false
			t.Run(fmt.Sprint(candidate, write), func(t *testing.T) {
				synctest.Test(t, func(t *testing.T) {
					c := staleVote(t)
					f := &powerCutter{disk: c.disks["b"].(*vfs.MemFS), rnd: rand.New(rand.NewPCG(*seeds, uint64(write)))}
					c.disks["b"] = errorfs.Wrap(f.disk, errorfs.InjectorFunc(f.inject))
					c.start("b", "c")
					after := f.cutDuring(write, func() {
						c.node(candidate).transport.Campaign()
						time.Sleep(4 * tickInterval)
					})
					crashed = after != nil
					if !crashed {
						require.NotZero(t, c.node(candidate).Term())
						require.Greater(t, write, 6, "a term, a vote and an entry are written and synced")
						return
					}
					c.kill("b", "c")
					c.disks["b"] = after
					c.requireStaleNodeLoses()
				})
			})
		}
	}
}

// Earlier releases could crash while storing a vote, leaving the new term paired with the previous
// candidate.
func TestTornVoteFromOlderReleaseIsNotRegranted(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := staleVote(t)
		s, err := store.Open(store.Options{Dir: c.dirs["b"], FS: c.disks["b"]})
		require.NoError(t, err)
		term := binary.BigEndian.AppendUint64(nil, s.Term()+1)
		require.NoError(t, s.Set([]byte("CurrentTerm"), term))
		require.NoError(t, s.Set([]byte("LastVoteTerm"), term))
		candidate, err := s.Get([]byte("LastVoteCand"))
		require.NoError(t, err)
		require.Equal(t, "a", string(candidate))
		require.NoError(t, s.Close())
		c.requireStaleNodeLoses()
	})
}
