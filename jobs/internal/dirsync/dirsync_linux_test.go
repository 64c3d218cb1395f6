package dirsync

import (
	"os"
	"syscall"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/stretchr/testify/require"
	"go.uber.org/goleak"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

func TestSyncReachesTheKernel(t *testing.T) {
	require.NoError(t, Sync(vfs.Default, t.TempDir()))
	require.ErrorIs(t, Sync(vfs.Default, os.DevNull), syscall.EINVAL)
}
