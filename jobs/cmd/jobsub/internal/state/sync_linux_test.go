package state

import (
	"os"
	"path/filepath"
	"syscall"
	"testing"

	"github.com/stretchr/testify/require"
	"golang.org/x/sys/unix"
)

// failSyncs points the journal's descriptor at the null device, which accepts writes and refuses syncs.
// The returned function points it back.
func failSyncs(t *testing.T, j *Journal) (mend func()) {
	point := func(at string) {
		f, err := os.OpenFile(at, os.O_RDWR, 0)
		require.NoError(t, err)
		defer f.Close()
		require.NoError(t, unix.Dup3(int(f.Fd()), int(j.f.Fd()), unix.O_CLOEXEC))
	}
	point(os.DevNull)
	return func() { point(j.path) }
}

// Each write is synced before it returns, and none follows a failed sync.
func TestEachRecordIsSynced(t *testing.T) {
	var line Set
	line.Add(1, 1)
	flushed := func(record func(j *Journal)) func(*Journal) error {
		return func(j *Journal) error {
			record(j)
			return j.Flush()
		}
	}

	for name, write := range map[string]func(j *Journal) error{
		"Sending": flushed(func(j *Journal) { j.Sending(2, 1) }),
		"Again":   flushed(func(j *Journal) { j.Again(1) }),
		"Twice":   flushed(func(j *Journal) { j.Twice(1) }),
		"Allow":   flushed(func(j *Journal) { j.Allow(1) }),
		"Acked":   flushed(func(j *Journal) { j.Acked(1, 1) }),
		"Lost":    flushed(func(j *Journal) { j.Lost(1, 1) }),
		"Free":    flushed(func(j *Journal) { j.Free(1) }),
		"Told":    flushed(func(j *Journal) { j.Told(line) }),
		"Revoke":  func(j *Journal) error { return j.Evidence().Revoke(line) },
		"Hold":    func(j *Journal) error { return j.Evidence().Hold(line) },
		"Correct": func(j *Journal) error { return j.Evidence().Correct(line, Set{}, Set{}) },
		"lane":    func(j *Journal) error { return j.Evidence().syncLane("target", "key", nil) },
	} {
		t.Run(name, func(t *testing.T) {
			j := begin(t, filepath.Join(t.TempDir(), "state"))
			mend := failSyncs(t, j)
			require.ErrorIs(t, write(j), syscall.EINVAL)

			mend()
			j.Sending(9, 1)
			require.ErrorIs(t, j.Close(), syscall.EINVAL)
		})
	}
}

func TestTheNameOfANewFileIsSynced(t *testing.T) {
	// Start can miss the directory only if it tries to sync it.
	dir := filepath.Join(t.TempDir(), "dir")
	require.NoError(t, os.Mkdir(dir, 0o700))
	j, err := Open(filepath.Join(dir, "state"))
	require.NoError(t, err)
	defer j.Close()
	require.NoError(t, os.Rename(dir, dir+".moved"))
	require.ErrorIs(t, j.Start(origin), os.ErrNotExist)
}
