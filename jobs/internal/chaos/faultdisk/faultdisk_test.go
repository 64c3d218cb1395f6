package faultdisk

import (
	"encoding/json"
	"os"
	"path/filepath"
	"syscall"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/stretchr/testify/require"
	"go.uber.org/goleak"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

func TestOnlySyncedWritesSurvive(t *testing.T) {
	for _, effect := range []Effect{Fail, PowerCut} {
		dir := filepath.Join(t.TempDir(), "node")
		d := New(dir).(*disk)
		name := dir + ".data"
		exited := false
		d.exit = func() { exited = true }
		order, err := json.Marshal(Order{Effect: effect, Skip: 1})
		require.NoError(t, err)
		require.NoError(t, os.WriteFile(ControlFile(dir), order, 0o600))

		f, err := d.Create(name, vfs.WriteCategoryUnspecified)
		require.NoError(t, err)
		_, err = f.Write([]byte("synced"))
		require.NoError(t, err)
		require.NoError(t, f.Sync())
		_, err = f.WriteAt([]byte("overwritten"), 2)
		require.NoError(t, err)
		_, err = f.Write([]byte("appended"))
		require.NoError(t, err)
		if err := f.Sync(); effect == Fail {
			require.ErrorIs(t, err, syscall.EIO)
		}
		require.NoError(t, f.Close())

		require.Equal(t, effect == PowerCut, exited)
		require.NoFileExists(t, ControlFile(dir))
		left, err := os.ReadFile(name)
		require.NoError(t, err)
		require.Equal(t, "synced", string(left))
	}
}
