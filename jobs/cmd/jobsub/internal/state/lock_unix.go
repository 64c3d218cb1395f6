//go:build darwin || dragonfly || freebsd || linux || netbsd || openbsd

package state

import (
	"errors"
	"os"
	"syscall"
)

// lock takes an exclusive lock on f, which lasts until unlockAndClose or the process exits. It
// returns ErrBusy if another process holds the lock.
func lock(f *os.File) error {
	err := syscall.Flock(int(f.Fd()), syscall.LOCK_EX|syscall.LOCK_NB)
	if errors.Is(err, syscall.EWOULDBLOCK) {
		return ErrBusy
	}
	return err
}

// unlockAndClose releases the lock that f holds, if any, and closes f. Closing alone is not enough:
// a child process shares the lock from its fork until its exec.
func unlockAndClose(f *os.File) error {
	_ = syscall.Flock(int(f.Fd()), syscall.LOCK_UN) // if this fails, closing f still ends the lock soon
	return f.Close()
}
