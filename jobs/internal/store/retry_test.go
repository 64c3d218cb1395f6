package store

import (
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/stretchr/testify/require"
)

// exhaustedFS is the file system of a process without a free descriptor.
type exhaustedFS struct{ vfs.FS }

func (exhaustedFS) Open(string, ...vfs.OpenOption) (vfs.File, error) { return nil, syscall.EMFILE }

func TestALackOfDescriptorsIsNoDamage(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := new(Store)
		opened := make(chan error)
		go func() {
			_, err := retryFS{exhaustedFS{}, s}.Open("table")
			opened <- damagedLog(err)
		}()

		time.Sleep(10 * time.Second)
		require.True(t, s.AwaitsDescriptor())

		err := <-opened
		require.ErrorIs(t, err, syscall.EMFILE)
		require.NotErrorIs(t, err, ErrDamaged)
		require.False(t, s.AwaitsDescriptor())
	})
}
