package store

import (
	"context"
	"errors"
	"io"
	"os"
	"path/filepath"
	"strings"
	"syscall"

	"github.com/cockroachdb/pebble/v2/sstable"
	"github.com/cockroachdb/pebble/v2/sstable/blob"
	"github.com/cockroachdb/pebble/v2/vfs"
)

// failStopFS is the file system that Pebble sees. Depending on the file, Pebble reacts to a failed
// write by exiting, panicking or retrying forever. So failStopFS reports the error to the Store
// instead, and discards all later changes. The directory then looks as it would after a crash, and
// Pebble can be closed. Callers must check Store.Err after every write to Pebble.
type failStopFS struct {
	vfs.FS
	s *Store
}

// change runs f unless the Store has failed. An error from f fails the Store and is hidden from
// Pebble: change always returns nil.
func (fs failStopFS) change(f func() error) error {
	if fs.s.Err() == nil {
		if err := f(); err != nil {
			_ = fs.s.failWrite(err)
		}
	}
	return nil
}

func (fs failStopFS) Open(name string, opts ...vfs.OpenOption) (vfs.File, error) {
	if !strings.HasSuffix(name, ".blob") {
		return fs.FS.Open(name, opts...)
	}
	// Check the blob file first. Pebble panics, possibly in the background, if the file is missing
	// or its footer is damaged, but it handles any other error.
	if err := checkBlobFile(fs.FS, name); err != nil {
		return nil, errors.New(fs.s.fail(damaged(name, err)).Error())
	}
	f, err := fs.FS.Open(name) // drop opts: they disable readahead, but payloads are mostly read in order
	if err != nil {
		return nil, err
	}
	return fs.s.newBlobFile(f, name), nil
}

func checkBlobFile(fs vfs.FS, name string) error {
	f, err := fs.Open(name)
	if err != nil {
		return err
	}
	defer f.Close()
	readable, err := sstable.NewSimpleReadable(f)
	if err == nil {
		_, err = blob.NewFileReader(context.Background(), readable, blob.FileReaderOptions{})
	}
	return err
}

func (fs failStopFS) OpenDir(name string) (vfs.File, error) {
	f, err := fs.FS.OpenDir(name)
	if err != nil {
		return nil, err
	}
	return &failStopFile{File: f, fs: fs}, nil
}

func (fs failStopFS) Create(name string, c vfs.DiskWriteCategory) (vfs.File, error) {
	if c == rewriteOutput {
		if err := fs.s.loadRewriteInput(); err != nil {
			return nil, err
		}
	}
	if strings.HasPrefix(filepath.Base(name), markerPrefix) {
		// Sync the directory before and after creating a marker. Pebble creates a manifest, creates
		// the marker that names it, removes the old marker, and only then syncs. A file system may
		// persist those changes in any order.
		fs.syncDatabaseDir()
		defer fs.syncDatabaseDir()
	}
	return fs.create(name, func() (vfs.File, error) { return fs.FS.Create(name, c) })
}

// markerPrefix is the name prefix of Pebble's marker files. They are empty, and their names record
// the current manifest and format.
const markerPrefix = "marker."

func (fs failStopFS) syncDatabaseDir() {
	_ = fs.change(func() error { return fs.s.syncDir(databaseDir) })
}

func (fs failStopFS) ReuseForWrite(old, name string, c vfs.DiskWriteCategory) (vfs.File, error) {
	_ = fs.Rename(old, name)
	return fs.create(name, func() (vfs.File, error) { return fs.FS.OpenReadWrite(name, c) })
}

func (fs failStopFS) create(name string, open func() (vfs.File, error)) (_ vfs.File, err error) {
	f := &failStopFile{fs: fs}
	if base := filepath.Base(name); strings.HasSuffix(base, ".log") || strings.HasPrefix(base, "MANIFEST") {
		f.watched = name
	} else if ext := filepath.Ext(name); ext == ".sst" || ext == ".blob" {
		f.output = name
	}
	_ = fs.change(func() (err error) {
		f.File, err = open()
		return err
	})
	if f.File == nil {
		f.File, err = vfs.NewMem().Create("discarded", vfs.WriteCategoryUnspecified)
	}
	return f, err
}

func (fs failStopFS) Rename(old, name string) error {
	return fs.change(func() error { return fs.FS.Rename(old, name) })
}

func (fs failStopFS) Remove(name string) error {
	if fs.s.Err() != nil {
		return nil
	}
	return fs.FS.Remove(name)
}

func (fs failStopFS) Lock(name string) (io.Closer, error) {
	lock, err := fs.FS.Lock(name)
	if fs.s.o.ReadOnly && (errors.Is(err, syscall.EROFS) || errors.Is(err, os.ErrPermission)) {
		return io.NopCloser(nil), nil
	}
	if _, path := errors.AsType[*os.PathError](err); err != nil && !path {
		return nil, errors.Join(ErrLocked, err)
	}
	return lock, err
}

type failStopFile struct {
	vfs.File
	fs      failStopFS
	watched string // path, if this is a long-lived file to check for removal before each write
	output  string // path, if this is flush or compaction output, which Pebble uses only after Close
	written int64
}

func (f *failStopFile) Write(b []byte) (int, error) {
	return len(b), f.fs.change(func() error {
		if f.watched != "" {
			if err := checkSize(f.fs.FS, f.watched, f.written); err != nil {
				return err
			}
		}
		n, err := f.File.Write(b)
		f.written += int64(n)
		return err
	})
}

func (f *failStopFile) Sync() error     { return f.fs.change(f.File.Sync) }
func (f *failStopFile) SyncData() error { return f.fs.change(f.File.SyncData) }

func (f *failStopFile) SyncTo(length int64) (full bool, _ error) {
	_ = f.fs.change(func() (err error) {
		full, err = f.File.SyncTo(length)
		return err
	})
	return full, nil
}

// Preallocate does nothing, so that a node starts on a nearly full disk.
func (f *failStopFile) Preallocate(_, _ int64) error { return nil }

func (f *failStopFile) Close() error {
	err := f.File.Close()
	if f.output != "" && diskFull(f.fs.s.Err()) {
		_ = f.fs.FS.Remove(f.output) // the next start needs the space before Pebble can clean up
	}
	return f.fs.change(func() error { return err })
}
