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

// failStopFS is the file system that Pebble sees. Depending on the file, Pebble answers a failed
// write by exiting, panicking or retrying for ever. So the error goes to the Store instead, and from
// then on all changes are discarded: the directory stays as after a crash, and Pebble can be closed.
// Whoever writes to Pebble must check Store.Err afterward.
type failStopFS struct {
	vfs.FS
	s *Store
}

// change runs f unless the Store has failed. It always returns nil.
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
	// Pebble panics, possibly in the background, when it finds a blob file missing or its footer
	// damaged. It handles any other error.
	if err := checkBlobFile(fs.FS, name); err != nil {
		return nil, errors.New(fs.s.fail(damaged(name, err)).Error())
	}
	f, err := fs.FS.Open(name) // opts disable readahead, but payloads are mostly read in order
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
		// Pebble creates a manifest, creates the marker that names it and removes the old marker, and
		// only then syncs the directory. A file system may persist those changes in any order.
		fs.syncDatabaseDir()
		defer fs.syncDatabaseDir()
	}
	return fs.create(name, func() (vfs.File, error) { return fs.FS.Create(name, c) })
}

// markerPrefix begins the empty files whose names hold Pebble's current manifest and format.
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
	watched string // the path of a file that stays open for long
	output  string // the path of a flush's or compaction's result, which is in use only after Close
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
		_ = f.fs.FS.Remove(f.output) // the next start needs the space before Pebble cleans up
	}
	return f.fs.change(func() error { return err })
}
