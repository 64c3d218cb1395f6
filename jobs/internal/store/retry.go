package store

import (
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
)

// retryFS retries the calls that fail for lack of disk space or file descriptors. It never retries a
// sync, since the kernel may have dropped the data.
type retryFS struct {
	vfs.FS
	s *Store
}

// withSpace retries f while the disk is full, each time freeing a piece of the reserved disk space,
// until none is left.
func (fs retryFS) withSpace(f func() error) error {
	err := f()
	for more := true; more && diskFull(err); err = f() {
		more = fs.s.releasePiece() // retry even if none was left: a concurrent write may have released it
	}
	return err
}

// awaitDescriptor retries open for up to a minute while the process is out of file descriptors.
func (s *Store) awaitDescriptor(open func() (vfs.File, error)) (vfs.File, error) {
	f, err := open()
	if !outOfDescriptors(err) {
		return f, err
	}

	s.starved.Add(1)
	defer s.starved.Add(-1)
	for end := time.Now().Add(time.Minute); outOfDescriptors(err) && time.Now().Before(end); {
		time.Sleep(50 * time.Millisecond)
		f, err = open()
	}
	return f, err
}

// AwaitsDescriptor reports whether an operation is waiting for a file descriptor, and not for the disk.
func (s *Store) AwaitsDescriptor() bool { return s.starved.Load() > 0 }

func (fs retryFS) Open(name string, opts ...vfs.OpenOption) (vfs.File, error) {
	return fs.s.awaitDescriptor(func() (vfs.File, error) { return fs.FS.Open(name, opts...) })
}

func (fs retryFS) Create(name string, c vfs.DiskWriteCategory) (vfs.File, error) {
	return fs.writable(func() (vfs.File, error) { return fs.FS.Create(name, c) })
}

func (fs retryFS) OpenReadWrite(name string, c vfs.DiskWriteCategory, opts ...vfs.OpenOption) (vfs.File, error) {
	return fs.writable(func() (vfs.File, error) { return fs.FS.OpenReadWrite(name, c, opts...) })
}

func (fs retryFS) Rename(old, name string) error {
	return fs.withSpace(func() error { return fs.FS.Rename(old, name) })
}

func (fs retryFS) writable(open func() (vfs.File, error)) (vfs.File, error) {
	f := &retryFile{fs: fs}
	err := fs.withSpace(func() (err error) {
		f.File, err = fs.s.awaitDescriptor(open)
		return err
	})
	if err != nil {
		return nil, err
	}
	return f, nil
}

type retryFile struct {
	vfs.File
	fs retryFS
}

func (f *retryFile) Write(b []byte) (written int, err error) {
	err = f.fs.withSpace(func() error {
		n, err := f.File.Write(b[written:])
		written += n
		return err
	})
	return written, err
}

func (f *retryFile) WriteAt(b []byte, at int64) (n int, err error) {
	err = f.fs.withSpace(func() (err error) {
		n, err = f.File.WriteAt(b, at)
		return err
	})
	return n, err
}
