//go:build !unix

package store

import (
	"io"
	"os"
)

// lockDir only opens dir. On this platform the database's own lock protects it.
func lockDir(dir string) (io.Closer, error) { return os.Open(dir) }

// SyncDir does nothing: this system cannot sync a directory.
func SyncDir(string) error { return nil }
