// Package dirsync makes the names in a directory durable.
package dirsync

import (
	"errors"

	"github.com/cockroachdb/pebble/v2/vfs"
)

// Sync syncs the directory dir of fs, which is vfs.Default outside tests. Windows cannot do that,
// and it is no error there.
func Sync(fs vfs.FS, dir string) error {
	f, err := fs.OpenDir(dir)
	if err != nil {
		return err
	}
	return errors.Join(f.Sync(), f.Close())
}
