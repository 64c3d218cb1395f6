package store

import (
	"path/filepath"
	"syscall"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/cockroachdb/pebble/v2/vfs/errorfs"
	"github.com/stretchr/testify/require"
)

func TestAFailedSyncOfTheLabelIsAFailedWrite(t *testing.T) {
	s := openOn(t, errorfs.Wrap(vfs.NewMem(), errorfs.InjectorFunc(func(op errorfs.Op) error {
		if op.Kind == errorfs.OpFileSync && filepath.Base(op.Path) == creatingFile {
			return syscall.EIO
		}
		return nil
	})), "/")
	require.ErrorIs(t, s.Create(identity, nil), ErrWrite)
}
