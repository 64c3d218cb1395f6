package store

import (
	"cmp"
	"errors"
	"fmt"
	"time"

	"github.com/cockroachdb/pebble/v2"

	"github.com/fdengine/fullduplex/panics"
)

const (
	databaseDir  = "pebble"
	lockTimeout  = time.Second
	memTableSize = 8 << 20
	batchBytes   = 1 << 20 // a batch is committed once it has this many bytes
)

var errClosed = errors.New("the directory is closed")

type openMode int

const (
	readOnly openMode = iota
	readWrite
	create
)

func (s *Store) databaseOptions(mode openMode) *pebble.Options {
	o := &pebble.Options{
		FS: failStopFS{s.o.FS, s}, ReadOnly: mode == readOnly, ErrorIfNotExists: mode != create, Logger: quietLogger{},
		FormatMajorVersion: pebble.FormatValueSeparation,
		MemTableSize:       uint64(s.memTable), MemTableStopWritesThreshold: 3,
		CacheSize:             4 * memTableSize, // memtables count against it
		L0StopWritesThreshold: 1000, MaxOpenFiles: 256, MaxManifestFileSize: 1 << 20,
		EventListener: &pebble.EventListener{
			DataCorruption:       func(i pebble.DataCorruptionInfo) { _ = s.fail(damaged(i.Path, i.Details)) },
			BackgroundError:      s.backgroundError,
			BlobFileRewriteBegin: s.beginRewrite, BlobFileRewriteEnd: s.endRewrite,
		},
	}
	// Only the key of the head record, which every commit rewrites, makes a flushed table overlap
	// an older one, so one level below L0 is enough. Target file sizes are large because a table's
	// size includes the values that it refers to, and each table costs a sync.
	o.L0CompactionThreshold, o.LBaseMaxBytes = 16, 1<<50
	o.TargetFileSizes[0], o.TargetFileSizes[1] = 4*memTableSize, 64<<20
	o.Levels[0].BlockSize = 32 << 10
	o.ApplyCompressionSettings(func() pebble.DBCompressionSettings { return pebble.DBCompressionNone })
	// Values are flushed to blob files, so that compactions rewrite only keys. Keys ascend, so blob
	// files do not overlap, and the only reason to rewrite one is garbage.
	o.Experimental.ValueSeparationPolicy = func() pebble.ValueSeparationPolicy {
		p := pebble.ValueSeparationPolicy{Enabled: true, MinimumSize: 64, MaxBlobReferenceDepth: 1 << 20, TargetGarbageRatio: 0.25}
		if s.Err() != nil {
			p.TargetGarbageRatio = 1 // disable rewrites: Pebble would retry a failed one in a tight loop
		}
		return p
	}
	return o
}

// backgroundError fails the Store after an error in Pebble's background work. It treats the error
// as damage, since failStopFS hides failed writes from Pebble and only failed reads remain.
func (s *Store) backgroundError(err error) {
	if !errors.Is(err, pebble.ErrCancelledCompaction) && !errors.Is(err, pebble.ErrClosed) {
		_ = s.fail(damagedLog(err))
	}
}

type quietLogger struct{}

func (quietLogger) Infof(string, ...any)              {}
func (quietLogger) Errorf(string, ...any)             {}
func (quietLogger) Fatalf(format string, args ...any) { panic(fmt.Sprintf(format, args...)) }

func (s *Store) openDatabase(mode openMode) error {
	err := s.closeDatabase()
	if mode == create {
		err = errors.Join(err, s.o.FS.MkdirAll(s.path(databaseDir), 0o700), s.o.FS.MkdirAll(s.path(snapshotDir), 0o700))
	}
	if err != nil {
		return err
	}
	s.db.Lock()
	defer s.db.Unlock()
	err = catchPanic(func() (err error) {
		s.db.DB, err = pebble.Open(s.path(databaseDir), s.databaseOptions(mode))
		return err
	})
	return cmp.Or(s.Err(), damagedLog(err))
}

func (s *Store) closeDatabase() (err error) {
	s.db.Lock()
	defer s.db.Unlock()
	if s.db.DB != nil {
		err, s.db.DB = catchPanic(s.db.Close), nil
	}
	return err
}

// catchPanic calls f and converts a panic into an error. Pebble panics on some kinds of damage.
func catchPanic(f func() error) error {
	err := panics.Catch("pebble", f)
	if p, ok := errors.AsType[*panics.Error](err); ok {
		return fmt.Errorf("a file is missing or malformed (%v)", p.Value)
	}
	return err
}

// use runs f on the open database. An error from f fails the Store.
func (s *Store) use(f func(*pebble.DB) error) error {
	s.db.RLock()
	defer s.db.RUnlock()
	if s.Err() != nil || s.db.DB == nil {
		s.failure.CompareAndSwap(nil, &errClosed)
		return s.Err()
	}
	if err := f(s.db.DB); err != nil {
		return s.fail(damagedLog(err))
	}
	return s.Err()
}

// write commits one batch, which the fill function builds. That function may ignore errors, because
// adding to an unindexed batch cannot fail.
func (s *Store) write(o *pebble.WriteOptions, size int, fill func(*pebble.Batch)) error {
	defer s.pending.begin()()
	return s.use(func(db *pebble.DB) error {
		b := db.NewBatchWithSize(size+size/64+1024, pebble.WithMaxRetainedSizeBytes(3*batchBytes))
		defer b.Close()
		fill(b)
		return b.Commit(o)
	})
}

// scan gives f an iterator over the keys in [from, to).
func (s *Store) scan(from, to []byte, f func(*pebble.Iterator) error) error {
	return s.use(func(db *pebble.DB) error {
		it, err := db.NewIter(&pebble.IterOptions{LowerBound: from, UpperBound: to})
		if err != nil {
			return err
		}
		err = catchPanic(func() error { return f(it) })
		return cmp.Or(it.Close(), err)
	})
}
