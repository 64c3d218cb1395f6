//go:build darwin || dragonfly || freebsd || linux || netbsd || openbsd

package state

import (
	"path/filepath"
	"syscall"
	"testing"

	"github.com/stretchr/testify/require"
)

// A child process has a copy of each descriptor from its fork to its exec, and the copy shares the lock.
func TestCloseUnlocksAlthoughADescriptorIsCopied(t *testing.T) {
	path := filepath.Join(t.TempDir(), "state")
	j, err := Open(path)
	require.NoError(t, err)
	copied, err := syscall.Dup(int(j.f.Fd()))
	require.NoError(t, err)
	defer syscall.Close(copied)
	require.NoError(t, j.Close())
	j, err = Open(path)
	require.NoError(t, err)
	require.NoError(t, j.Close())
}
