package jobdtest

import (
	"os"
	"path/filepath"
	"slices"
	"testing"

	"github.com/stretchr/testify/require"
)

// One client is used throughout, so it has to accept the leader of each new cluster.
func TestBackUpOnlineAndRestore(t *testing.T) {
	t.Parallel()
	f := newFixture(t, 3)
	leader := f.start(f.Nodes)
	f.submit(20)
	file := filepath.Join(f.dir, "backup")
	f.jobd("backup", "--to", f.URL(), file)
	saved := slices.Clone(f.acked)

	// Advance the Raft term, the jobs and the fencing tokens beyond those in the backup.
	require.NoError(t, leader.Process().Terminate(f.ctx))
	f.submit(20)
	token := f.nextToken()

	for _, restoring := range [][]*Node{f.Nodes[:1], f.Nodes[2:], f.Nodes} {
		t.Log("--restore on", restoring)
		f.wipe(f.Nodes...)
		for _, n := range restoring {
			require.NoError(t, n.Start(f.ctx, f.Nodes, "--restore", file))
		}
		f.start(f.Nodes)
		f.acked = slices.Clone(saved)
		f.requireIntact()
		next := f.nextToken()
		require.Greater(t, next, token)
		token = next
	}
}

func TestBackUpAStoppedNodeAndRestore(t *testing.T) {
	t.Parallel()
	f := newFixture(t, 1)
	n := f.start(f.Nodes)
	f.submit(20)
	token := f.nextToken()
	file := filepath.Join(f.dir, "backup")
	f.jobdFails("backup", n.Dir, file) // refused while the node is running
	require.NoFileExists(t, file)
	n.Process().Kill()
	f.jobd("backup", n.Dir, file)
	f.wipe(n)

	whole, err := os.ReadFile(file)
	require.NoError(t, err)
	truncated := filepath.Join(f.dir, "truncated")
	require.NoError(t, os.WriteFile(truncated, whole[:len(whole)-1], 0o600))
	require.NoError(t, n.Launch(f.ctx, f.Nodes, "--restore", truncated))
	require.NoError(t, n.Process().AwaitExit(f.ctx, 1))

	f.start(f.Nodes, "--restore", file)
	f.requireIntact()
	require.Greater(t, f.nextToken(), token)
}
