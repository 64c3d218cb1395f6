package store

import (
	"io"
	"slices"
	"sync"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
)

// Stalled returns how long the oldest unfinished read, commit or step of a snapshot has taken so far.
// It is 0 if there is none, and never waits for the disk.
func (s *Store) Stalled() time.Duration {
	s.pending.Lock()
	defer s.pending.Unlock()
	if len(s.pending.began) == 0 {
		return 0
	}
	return time.Since(s.pending.began[0])
}

// operations holds the start times of the disk operations in progress, oldest first.
type operations struct {
	sync.Mutex
	began []time.Time
}

func (o *operations) begin() (done func()) {
	o.Lock()
	defer o.Unlock()
	now := time.Now()
	o.began = append(o.began, now)
	return func() {
		o.Lock()
		defer o.Unlock()
		i := slices.Index(o.began, now)
		o.began = slices.Delete(o.began, i, i+1)
	}
}

// syncInterval is the number of bytes written between syncs. It keeps each sync short, so that a
// slow one indicates a disk problem.
const syncInterval = 8 << 20

// writeInSteps is like writeFile, for a file of any size. It times each write as a separate
// operation, so that a large file does not look like a stall.
func (s *Store) writeInSteps(name string, write func(io.Writer) error) error {
	w := &stepWriter{pending: &s.pending, done: s.pending.begin()}
	defer func() { w.done() }()
	return s.writeFile(name, func(to io.Writer) error {
		w.file = to.(vfs.File)
		return write(w)
	})
}

type stepWriter struct {
	file     vfs.File
	pending  *operations
	done     func() // ends the timing of the current step
	unsynced int
}

func (w *stepWriter) Write(b []byte) (written int, err error) {
	for written < len(b) && err == nil {
		var n int
		n, err = w.file.Write(b[written:min(len(b), written+syncInterval)])
		written, w.unsynced = written+n, w.unsynced+n
		if err == nil && w.unsynced >= syncInterval {
			w.unsynced, err = 0, w.file.SyncData()
		}
		w.done()
		w.done = w.pending.begin()
	}
	return written, err
}

// timedFS times Pebble's reads of its tables and blob files, for stall detection. Writes are timed
// where the Store waits for them, since a long sync in the background blocks nothing.
type timedFS struct {
	vfs.FS
	pending *operations
}

func (fs timedFS) Open(name string, opts ...vfs.OpenOption) (vfs.File, error) {
	defer fs.pending.begin()()
	f, err := fs.FS.Open(name, opts...)
	if err != nil {
		return nil, err
	}
	return timedFile{f, fs.pending}, nil
}

type timedFile struct {
	vfs.File
	pending *operations
}

func (f timedFile) ReadAt(b []byte, at int64) (int, error) {
	defer f.pending.begin()()
	return f.File.ReadAt(b, at)
}
