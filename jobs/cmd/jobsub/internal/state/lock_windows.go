package state

import (
	"errors"
	"math"
	"os"

	"golang.org/x/sys/windows"
)

// lock takes an exclusive lock on f, which lasts until f is closed. It returns ErrBusy if another process
// holds the lock. Locked bytes cannot be read, so it takes one far beyond the end of the file.
func lock(f *os.File) error {
	at := windows.Overlapped{OffsetHigh: math.MaxInt32}
	err := windows.LockFileEx(windows.Handle(f.Fd()), windows.LOCKFILE_EXCLUSIVE_LOCK|windows.LOCKFILE_FAIL_IMMEDIATELY, 0, 1, 0, &at)
	if errors.Is(err, windows.ERROR_LOCK_VIOLATION) {
		return ErrBusy
	}
	return err
}

func unlockAndClose(f *os.File) error { return f.Close() }
