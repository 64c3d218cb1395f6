//go:build !unix

package store

import (
	"io"
	"os"
)

// lockDir only opens dir. On this platform the database's own lock protects it.
func lockDir(dir string) (io.Closer, error) { return os.Open(dir) }
