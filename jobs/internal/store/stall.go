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

// syncInterval bounds the data of one sync, so that the time it takes says something about the disk.
const syncInterval = 8 << 20

// writeInSteps is writeFile for a file of any size. Each write counts as an operation of its own.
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
	done     func() // of the current step
	unsynced int
}

func (w *stepWriter) Write(b []byte) (written int, err error) {
	for written < len(b) && err == nil {
		var n int
		n, err = w.file.Write(b[written:min(len(b), written+syncInterval)])
		if written, w.unsynced = written+n, w.unsynced+n; err == nil && w.unsynced >= syncInterval {
			w.unsynced, err = 0, w.file.SyncData()
		}
		w.done()
		w.done = w.pending.begin()
	}
	return written, err
}

// timedFS records Pebble's reads of its tables and blob files. Writes are recorded where the Store
// waits for them, since a long sync in the background holds up nothing.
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
