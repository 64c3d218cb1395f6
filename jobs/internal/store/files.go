package store

import (
	"errors"
	"io"
	"os"
	"path/filepath"
	"syscall"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/fdengine/fullduplex/jobs/internal/dirsync"
)

// The functions in this file take file names relative to the Store's directory.

func (s *Store) exists(name string) bool {
	_, err := s.o.FS.Stat(s.path(name))
	return !errors.Is(err, os.ErrNotExist)
}

func (s *Store) readFile(name ...string) ([]byte, error) {
	f, err := s.o.FS.Open(s.path(name...))
	if err != nil {
		return nil, err
	}
	defer f.Close()
	info, err := f.Stat()
	if err != nil {
		return nil, err
	}
	b := make([]byte, info.Size())
	_, err = io.ReadFull(f, b)
	return b, err
}

// writeFile writes a file from its start, and makes it durable. It neither unlinks nor truncates an
// existing one.
func (s *Store) writeFile(name string, write func(io.Writer) error) error {
	f, err := s.o.FS.OpenReadWrite(s.path(name), vfs.WriteCategoryUnspecified)
	if err != nil {
		return err
	}
	if err := errors.Join(write(f), f.Sync(), f.Close()); err != nil {
		return err
	}
	return s.syncDir(filepath.Dir(name))
}

func writeBytes(b []byte) func(io.Writer) error {
	return func(w io.Writer) error {
		_, err := w.Write(b)
		return err
	}
}

func (s *Store) syncDir(name ...string) error {
	return dirsync.Sync(s.o.FS, s.path(name...))
}

// remove durably removes those of the files and trees that exist.
func (s *Store) remove(names ...string) (err error) {
	for _, name := range names {
		if s.exists(name) {
			err = errors.Join(err, s.o.FS.RemoveAll(s.path(name)), s.syncDir(filepath.Dir(name)))
		}
	}
	return err
}

// exhausted reports whether err is a temporary shortage of disk space or file descriptors, which
// does not indicate damage.
func exhausted(err error) bool { return diskFull(err) || outOfDescriptors(err) }

func outOfDescriptors(err error) bool {
	return errors.Is(err, syscall.EMFILE) || errors.Is(err, syscall.ENFILE)
}

// checkSize returns an error if the open file at path has been removed, or truncated below size.
// Writes to such a file would succeed but be lost.
func checkSize(fs vfs.FS, path string, size int64) error {
	info, err := fs.Stat(path)
	if err == nil && info.Size() < size {
		err = errors.New(path + " was replaced or truncated while open")
	}
	return damagedLog(err)
}
