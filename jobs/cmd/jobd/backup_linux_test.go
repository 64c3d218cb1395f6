package main

import (
	encoding "encoding/binary"
	"io"
	"os"
	"path/filepath"
	"syscall"
	"testing"

	"github.com/stretchr/testify/require"
	"golang.org/x/sys/unix"
)

// The null device accepts writes and refuses syncs.
func TestABackupIsSyncedBeforeItReplacesTheOldOne(t *testing.T) {
	t.Parallel()
	null, err := os.OpenFile(os.DevNull, os.O_WRONLY, 0)
	require.NoError(t, err)
	defer null.Close()
	name := filepath.Join(t.TempDir(), "backup")
	require.NoError(t, os.WriteFile(name, []byte("old"), 0o600))

	err = replaceFile(name, func(w io.Writer) error {
		require.NoError(t, unix.Dup3(int(null.Fd()), int(w.(*os.File).Fd()), unix.O_CLOEXEC))
		return nil
	})
	require.ErrorIs(t, err, syscall.EINVAL)
	kept, err := os.ReadFile(name)
	require.NoError(t, err)
	require.Equal(t, "old", string(kept))
}

// No event reports a sync, so the witness is that the directory is opened after the rename.
func TestTheNameOfABackupIsSynced(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	watcher, err := unix.InotifyInit1(unix.IN_CLOEXEC | unix.IN_NONBLOCK)
	require.NoError(t, err)
	defer unix.Close(watcher)
	_, err = unix.InotifyAddWatch(watcher, dir, unix.IN_OPEN|unix.IN_MOVED_TO)
	require.NoError(t, err)

	require.NoError(t, replaceFile(filepath.Join(dir, "backup"), func(io.Writer) error { return nil }))

	events := make([]byte, 4096)
	n, err := unix.Read(watcher, events)
	require.NoError(t, err)
	var masks []uint32
	for events = events[:n]; len(events) > 0; {
		var e unix.InotifyEvent
		size, err := encoding.Decode(events, encoding.NativeEndian, &e)
		require.NoError(t, err)
		masks = append(masks, e.Mask)
		events = events[size+int(e.Len):]
	}
	require.Equal(t, []uint32{unix.IN_OPEN, unix.IN_MOVED_TO, unix.IN_OPEN | unix.IN_ISDIR}, masks)
}
