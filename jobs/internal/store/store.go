// Package store manages a node's directory: its identity, Raft log, payloads and snapshot. It
// implements Raft's storage interfaces on Pebble, and adds two guarantees: missing data is
// detected, and nothing is written after a failed write.
//
//	node        the format version and node id; its presence commits the directory's creation
//	pebble/     the log entries, imported payloads, and a manifest that is updated atomically with them
//	log         the number of the latest synced commit, which pebble/ must contain
//	snapshots/  the snapshot that the manifest names
//
// A payload is stored once, inside the entry that submitted it, and the snapshot refers to it
// there. Truncating the log deletes nothing: [Store.Reclaim] deletes the data that neither the log
// nor the snapshot needs. [Store.Repack] moves live payloads out of chunks that are mostly garbage.
// When a snapshot is sent to another node, its payloads are inserted on the fly.
//
// Formats 1 and 2 kept the log in bbolt and payloads in the snapshot. Open migrates them, and
// relabels formats 3 and 4.
package store

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"sync"
	"sync/atomic"
	"syscall"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/fdengine/fullduplex/jobs/internal/queue"
)

// Error classes.
var (
	ErrDamaged     = errors.New("damaged directory")
	ErrWrite       = errors.New("write failed")
	ErrLocked      = errors.New("another process has it open")
	ErrNewerFormat = errors.New("a later version of jobd wrote this directory")
)

func damaged(what string, cause error) error {
	for _, class := range []error{nil, os.ErrPermission, syscall.EMFILE, syscall.ENFILE, ErrDamaged, ErrWrite, ErrLocked, queue.ErrNewerVersion} {
		if errors.Is(cause, class) {
			return cause
		}
	}
	return fmt.Errorf("%w: %s: %w", ErrDamaged, what, cause)
}

func damagedLog(cause error) error { return damaged("the log is damaged", cause) }

// Options configures a Store.
type Options struct {
	Dir       string
	ReadOnly  bool        // verify and read, but change nothing
	OnFailure func(error) // called once, at the first damage or failed write after Open; may be nil
	FS        vfs.FS      // for tests; default the operating system's
}

// Store is an open, locked directory. Stage and Create must not run concurrently with other methods.
type Store struct {
	o        Options
	lock     io.Closer
	scratch  string // a temporary directory to remove at Close
	creating bool   // creation of the directory has begun and is not committed yet
	opened   atomic.Bool
	manifest atomic.Pointer[manifest] // as last committed; immutable
	failure  atomic.Pointer[error]
	memTable int64 // the size of a write buffer
	lastRead lastRead
	rewrite  atomic.Pointer[rewriteInput]
	voteTerm atomic.Uint64 // term of a vote, buffered until Raft sets its candidate
	pending  operations
	starved  atomic.Int32 // the calls that wait for a file descriptor

	// The fields below have locks, and are listed in lock order.
	imports  imports
	snapshot snapshotState
	writer   writer
	log      entryIndex
	db       struct {
		sync.RWMutex // held shared while the database is in use
		*pebble.DB   // nil while closed
	}
	pins    pins
	holds   holds
	reserve reserve
}

// Open locks and verifies a directory, which must exist. A damaged one is left unchanged.
func Open(o Options) (_ *Store, err error) {
	s := &Store{o: o, lock: io.NopCloser(nil)}
	if o.FS == nil {
		s.o.FS = vfs.Default
		if s.lock, err = lockDir(o.Dir); err != nil {
			return nil, err
		}
	}
	s.reserve.fs, s.o.FS = s.o.FS, retryFS{timedFS{s.o.FS, &s.pending}, s}
	s.memTable = memTableFor(s.o.FS, o.Dir)
	s.manifest.Store(&manifest{})
	err = s.open()
	s.opened.Store(err == nil)
	if err = cmp.Or(s.Err(), err); err != nil {
		return nil, errors.Join(err, s.Close())
	}
	return s, nil
}

func (s *Store) open() error {
	l, err := s.readLabel()
	switch {
	case err != nil:
		return err
	case l.Node == "":
		return s.verifyEmpty()
	case l.Format < firstPebbleFormat:
		err = s.migrate(l)
	default:
		if err = s.verify(l); err == nil && !s.o.ReadOnly && !s.Empty() {
			if err = s.openDatabase(readWrite); err == nil && l.Format < Format {
				err = s.relabel()
			}
		}
	}
	if err != nil || s.o.ReadOnly || s.Empty() {
		return err
	}
	return s.prepareWrites()
}

// prepareWrites makes the directory ready for writing. It completes or cleans up any operation that
// a crash interrupted.
func (s *Store) prepareWrites() error {
	// A killed process may have renamed the label file into place without syncing the directory.
	if err := s.syncDir(); err != nil {
		return err
	}
	return errors.Join(s.openMark(), s.remove(migratingFile, creatingFile), s.removeOtherSnapshots(), s.discardImport())
}

func (s *Store) path(elem ...string) string { return filepath.Join(s.o.Dir, filepath.Join(elem...)) }

// Empty reports whether the directory holds no node yet.
func (s *Store) Empty() bool { return s.Identity().Node == "" }

// fail records err as the result of all later operations, unless the Store has already failed.
// Failures are permanent because the kernel may drop the pages after a failed sync, so a retry
// could succeed without the data.
func (s *Store) fail(err error) error {
	if s.failure.CompareAndSwap(nil, &err) && s.opened.Load() && s.o.OnFailure != nil {
		s.o.OnFailure(err)
	}
	return s.Err()
}

func (s *Store) failWrite(err error) error {
	if !errors.Is(err, ErrDamaged) {
		err = fmt.Errorf("%w: %w", ErrWrite, err)
	}
	return s.fail(err)
}

// Err returns the store's first failure, such as corrupt data ([ErrDamaged]) or a failed write
// ([ErrWrite]), or nil if there has been none. After Close it always returns an error.
func (s *Store) Err() error {
	if err := s.failure.Load(); err != nil {
		return *err
	}
	return nil
}

// Close releases the directory.
func (s *Store) Close() error {
	err := errors.Join(s.closeMark(), s.closeDatabase())
	s.failure.CompareAndSwap(nil, &errClosed)
	// Release the reserve if the disk is full, because the next start needs that space. Some file
	// systems report a full disk only at a sync, which is never retried.
	for diskFull(s.Err()) && s.releasePiece() {
	}
	if s.creating {
		s.creating = false
		err = errors.Join(err, s.abandonCreation())
	}
	return errors.Join(err, os.RemoveAll(s.scratch), s.lock.Close())
}
