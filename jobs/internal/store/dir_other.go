//go:build !unix

package store

import (
	"io"
	"os"
)

// lockDir leaves locking to the database.
func lockDir(dir string) (io.Closer, error) { return os.Open(dir) }

// SyncDir does nothing: this system cannot sync a directory.
func SyncDir(string) error { return nil }
