//go:build !unix

package store

import (
	"io"
	"os"
)

// lockDir leaves locking to bbolt.
func lockDir(dir string) (io.Closer, error) { return os.Open(dir) }

// SyncDir does nothing: this system cannot sync a directory.
func SyncDir(string) error { return nil }
