//go:build unix

package node

import "golang.org/x/sys/unix"

// diskSpace returns the available and total bytes of the file system that holds dir.
func diskSpace(dir string) (free, total int64, err error) {
	var s unix.Statfs_t
	err = unix.Statfs(dir, &s)
	return int64(s.Bavail) * int64(s.Bsize), int64(s.Blocks) * int64(s.Bsize), err
}
