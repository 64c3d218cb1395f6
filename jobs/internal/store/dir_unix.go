//go:build unix

package store

import (
	"errors"
	"io"
	"os"
	"time"

	"golang.org/x/sys/unix"
)

// lockDir takes an exclusive lock on dir. It retries for lockTimeout, because a process that was
// just killed may still hold the lock.
func lockDir(dir string) (io.Closer, error) {
	f, err := os.Open(dir)
	if err != nil {
		return nil, err
	}
	for end := time.Now().Add(lockTimeout); time.Now().Before(end); time.Sleep(20 * time.Millisecond) {
		// Where directories cannot be locked, as on NFS, the database's own lock still applies.
		if err := unix.Flock(int(f.Fd()), unix.LOCK_EX|unix.LOCK_NB); !errors.Is(err, unix.EWOULDBLOCK) {
			return f, nil
		}
	}
	return nil, errors.Join(ErrLocked, f.Close())
}
