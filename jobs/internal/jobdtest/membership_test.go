package jobdtest

import (
	"hash/crc32"
	"os"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestReplaceADisk(t *testing.T) {
	t.Parallel()
	f := newFixture(t, 3)
	f.start(f.Nodes)
	// After three replacements, the first jobs exist only on disks that never acknowledged them.
	for _, n := range f.Nodes {
		f.submit(20)
		before := f.awaitMember(n, "ok")
		n.Process().Kill()
		require.NoError(t, os.Truncate(filepath.Join(n.Dir, "log"), 0))
		require.NoError(t, n.Launch(f.ctx, f.Nodes))
		require.NoError(t, n.AwaitFailure(f.ctx, "damaged"))
		f.submit(20)

		f.awaitMember(n, "unreachable")
		f.wipe(n)
		f.start(f.Nodes)
		require.NotEqual(t, before.ID, f.awaitMember(n, "ok").ID)
		f.requireIntact()
	}
}

func TestReplaceAMachine(t *testing.T) {
	t.Parallel()
	f := newFixture(t, 4)
	dead := f.start(f.Nodes[:3])
	f.submit(20)
	dead.Process().Kill()
	f.awaitMember(dead, "unreachable")
	members := Without(f.Nodes, dead)
	f.jobdFails("member", "remove", "--to", f.URL(), members[0].Addr) // refused: only one of two remaining members would be up

	require.NoError(t, f.Nodes[3].Start(f.ctx, members))
	require.NoError(t, f.Nodes[3].AwaitReady(f.ctx))
	f.submit(20)
	f.jobd("member", "remove", "--to", f.URL(), dead.Addr)
	for _, n := range members[:2] {
		require.NoError(t, n.Process().Terminate(f.ctx))
		f.start(members) // with the new --peers and --id
	}

	require.NoError(t, dead.Launch(f.ctx, f.Nodes[:3]))
	require.NoError(t, dead.AwaitFailure(f.ctx, "removed"))

	members[0].Process().Kill() // the quorum now depends on the new machine
	f.requireIntact()
}

func TestRemovedLeaderCannotRejoinUntilWiped(t *testing.T) {
	t.Parallel()
	f := newFixture(t, 3)
	leader := f.start(f.Nodes)
	f.submit(20)
	for _, n := range f.Nodes {
		f.awaitMember(n, "ok")
	}
	f.jobd("member", "remove", "--to", f.URL(), leader.Addr)
	require.NoError(t, leader.AwaitFailure(f.ctx, "removed"))

	require.NoError(t, leader.Launch(f.ctx, f.Nodes))
	require.NoError(t, leader.AwaitFailure(f.ctx, "removed"))
	f.leader(Without(f.Nodes, leader))
	f.requireIntact()

	f.wipe(leader)
	f.start(f.Nodes)
	f.requireIntact()
}

func TestRecoverFromALostQuorum(t *testing.T) {
	t.Parallel()
	f := newFixture(t, 3)
	f.start(f.Nodes)
	survivor, lost := f.Nodes[2], f.Nodes[:2]
	f.submit(20)
	require.NoError(t, Await(f.ctx, "replication", func() error {
		return survivor.CheckMetric(`jobd_jobs_waiting{queue="kept"}`, 20)
	}))
	survivor.Process().Kill()
	token := f.nextToken() // issued while the survivor is down
	f.wipe(lost...)

	require.NoError(t, survivor.Start(f.ctx, f.Nodes))
	_, err := survivor.Get("/healthz")
	require.NoError(t, err)
	_, err = survivor.Get("/readyz")
	require.ErrorContains(t, err, "503")
	require.Contains(t, f.jobdFails("member", "list", "--to", f.URL()), lost[0].Addr)
	f.jobdFails("recover", survivor.Dir) // refused while the node is running
	require.NoError(t, survivor.Process().Terminate(f.ctx))

	before := checksums(t, survivor.Dir)
	require.Contains(t, f.jobd("recover", "--dry-run", survivor.Dir), "lost")
	require.Equal(t, before, checksums(t, survivor.Dir))

	f.jobd("recover", survivor.Dir)
	require.NoError(t, survivor.Start(f.ctx, f.Nodes))
	f.leader([]*Node{survivor})
	f.requireIntact()
	require.Greater(t, f.nextToken(), token)

	f.start(f.Nodes)
	survivor.Process().Kill()
	f.requireIntact()
}

// checksums returns the checksums of the files below dir, by path.
func checksums(t *testing.T, dir string) map[string]uint32 {
	sums := map[string]uint32{}
	require.NoError(t, filepath.WalkDir(dir, func(path string, entry os.DirEntry, err error) error {
		if err != nil || entry.IsDir() {
			return err
		}
		b, err := os.ReadFile(path)
		sums[path] = crc32.ChecksumIEEE(b)
		return err
	}))
	return sums
}
