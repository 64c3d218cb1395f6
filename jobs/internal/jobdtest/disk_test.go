package jobdtest

import (
	"bytes"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/jobs/wire"
)

// onSmallDisk returns a single node whose directory is a tmpfs in a mount namespace of its own.
func onSmallDisk(t *testing.T, size string) (*fixture, *Node) {
	f, at := newFixture(t, 1), t.TempDir()
	mount := func(then string) *exec.Cmd {
		return exec.Command("unshare", "-rm", "sh", "-c", `mount -t tmpfs -o size=$0 tmpfs "$1" && `+then, size, at)
	}
	if out, err := mount("true").CombinedOutput(); err != nil {
		t.Skipf("cannot mount a tmpfs: %v %s", err, out)
	}
	holder := f.spawn("mount", mount("echo mounted && exec sleep 600"))
	require.Eventually(t, func() bool { return strings.Contains(holder.Output(), "mounted") }, Timeout, 10*time.Millisecond)
	n, disk := f.Nodes[0], fmt.Sprintf("/proc/%d/root%s", holder.Pid(), at)
	if _, err := os.Stat(disk); err != nil {
		t.Skip("cannot reach the tmpfs: ", err)
	}
	require.NoError(t, errors.Join(os.RemoveAll(n.Dir), os.Symlink(disk, n.Dir)))
	return f, n
}

func bulkyJob(id string) wire.Job {
	return wire.Job{ID: id, Queue: "bulky", Payload: bytes.Repeat([]byte(id), 100_000/len(id))}
}

// submitBulky submits count jobs of 100 kB. It retries while the disk is full, because space is
// reclaimed in the background.
func (f *fixture) submitBulky(prefix string, count int) {
	f.t.Helper()
	for i := range count {
		require.NoError(f.t, Await(f.ctx, fmt.Sprint("room for ", prefix, i), func() error {
			_, err := f.Client.Submit(f.ctx, bulkyJob(fmt.Sprint(prefix, i)))
			return err
		}))
	}
}

// submitUntilFull submits large jobs until one is refused with wire.Full. It returns the number
// accepted.
func (f *fixture) submitUntilFull(prefix string) (count int) {
	f.t.Helper()
	for ; ; count++ {
		if _, err := f.Client.Submit(f.ctx, bulkyJob(fmt.Sprint(prefix, count))); err != nil {
			require.ErrorIs(f.t, err, wire.Full)
			return count
		}
	}
}

func (f *fixture) runBulky(count int) {
	f.t.Helper()
	for range count {
		leased, err := f.Client.Lease(f.ctx, wire.Lease{Queue: "bulky", Worker: "test", Count: 1, For: time.Hour, Wait: wire.MaxWait})
		require.NoError(f.t, err)
		require.Len(f.t, leased, 1)
		j := leased[0]
		require.True(f.t, bytes.Equal(bulkyJob(j.ID).Payload, j.Payload), j.ID)
		require.NoError(f.t, f.Client.Done(f.ctx, &j, nil))
	}
}

// fillDisk writes a file in dir that takes all free space, as another program might, and returns
// its name.
func fillDisk(t *testing.T, dir string) string {
	file, err := os.OpenFile(filepath.Join(dir, "filler"), os.O_CREATE|os.O_WRONLY|os.O_APPEND, 0o600)
	require.NoError(t, err)
	defer file.Close()
	for block := make([]byte, 1<<20); err == nil; {
		_, err = file.Write(block)
	}
	require.ErrorIs(t, err, syscall.ENOSPC)
	return file.Name()
}

// Recycled write-ahead files and trailing Raft log entries must not keep a small disk full after
// the queue has drained.
func TestASmallDiskFillsAndDrainsRepeatedly(t *testing.T) {
	t.Parallel()
	f, _ := onSmallDisk(t, "24m")
	f.start(f.Nodes)
	for _, round := range []string{"a", "b", "c"} {
		f.submitBulky(round, 60)
		f.runBulky(60 + f.submitUntilFull("more-"+round))
	}
}

func TestBacklogDrainsOnExternallyFilledDisk(t *testing.T) {
	t.Parallel()
	f, n := onSmallDisk(t, "64m")
	f.start(f.Nodes)
	f.submitBulky("a", 60)
	fillDisk(t, n.Dir)
	require.NoError(t, f.Client.Cancel(f.ctx, "a0"))
	f.runBulky(2)
	left := 57 + f.submitUntilFull("b")

	n.Process().Kill()
	filler := fillDisk(t, n.Dir)
	f.start(f.Nodes)
	_, err := f.Client.Lease(f.ctx, wire.Lease{Queue: "bulky", Worker: "dies", Count: 1, For: 100 * time.Millisecond})
	require.NoError(t, err)
	f.runBulky(left)

	require.NoError(t, os.Remove(filler))
	f.submitBulky("c", 1)
}

func TestAMigrationThatRunsOutOfSpaceChangesNothing(t *testing.T) {
	t.Parallel()
	release := built(t, firstJobd)
	f, n := onSmallDisk(t, "100m")
	n.Binary = release
	f.start(f.Nodes)
	f.submitBulky("a", 30)
	n.Process().Kill()
	n.Binary = f.Binary
	filler := fillDisk(t, n.Dir)
	full, err := os.Stat(filler)
	require.NoError(t, err)
	for _, free := range []int64{0, 16 << 10, 2 << 20} {
		require.NoError(t, os.Truncate(filler, full.Size()-free))
		require.NoError(t, n.Launch(f.ctx, f.Nodes))
		require.NoError(t, n.AwaitFailure(f.ctx, "free some disk space"))
		require.NoDirExists(t, filepath.Join(n.Dir, "pebble"))
	}
	require.NoError(t, os.Truncate(filler, full.Size()-20<<20))
	f.start(f.Nodes)
	f.runBulky(30)
}

func TestABackupRestoresOnASmallDisk(t *testing.T) {
	t.Parallel()
	source := newFixture(t, 1)
	source.start(source.Nodes)
	source.submitBulky("a", 30)
	file := filepath.Join(source.dir, "backup")
	source.jobd("backup", "--to", source.URL(), file)
	f, _ := onSmallDisk(t, "24m")
	f.start(f.Nodes, "--restore", file)
	f.runBulky(30)
}
