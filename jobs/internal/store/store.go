// Package store is a node's directory: its identity, Raft log and snapshots. It implements Raft's
// storage interfaces on bbolt and Raft's snapshot files, and adds what they lack: every record has
// a checksum, missing data is noticed, and the first failed write is the last.
//
//	node        the format version and node id; its presence commits the directory's creation
//	log         bbolt: the entries, and a manifest that is updated in the same transactions
//	snapshots/  the snapshot that the manifest names
//
// Format 1 has neither checksums nor a manifest. Open adds them in a way that a format 1 program
// ignores, so a node can be rolled back until [Store.Seal] declares format 2.
package store

import (
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"sync"
	"sync/atomic"
)

// Error classes.
var (
	ErrDamaged     = errors.New("damaged directory")
	ErrWrite       = errors.New("write failed")
	ErrLocked      = errors.New("another process has it open")
	ErrNewerFormat = errors.New("a later version of jobd wrote this directory")
)

func damaged(what string, cause error) error {
	if errors.Is(cause, os.ErrPermission) {
		return cause
	}
	return fmt.Errorf("%w: %s: %w", ErrDamaged, what, cause)
}

// Options of a Store.
type Options struct {
	Dir       string
	ReadOnly  bool        // verify and read, but neither migrate nor clean up
	OnFailure func(error) // called once, at the first damage or failed write after Open; may be nil
}

// Store is an open, locked directory. Create and Close must not run concurrently with other methods.
type Store struct {
	o        Options
	lock     io.Closer
	db       *database                // nil while Empty
	manifest atomic.Pointer[manifest] // as last committed; immutable
	sealed   atomic.Bool
	failure  atomic.Pointer[error]

	// Lock order: snapshotMu, writeMu.
	snapshotMu sync.Mutex // serializes the completion of snapshots
	writeMu    sync.Mutex // serializes write transactions
}

// Open locks and verifies a directory, which must exist. A damaged one is left unchanged.
func Open(o Options) (*Store, error) {
	lock, err := lockDir(o.Dir)
	if err != nil {
		return nil, err
	}
	s := &Store{o: Options{Dir: o.Dir, ReadOnly: o.ReadOnly}, lock: lock}
	s.manifest.Store(&manifest{})
	if err = s.verify(); err == nil && !o.ReadOnly && !s.Empty() {
		err = s.makeWritable()
	}
	if err != nil {
		return nil, errors.Join(err, s.Close())
	}
	s.o = o
	return s, nil
}

func (s *Store) makeWritable() (err error) {
	if err := s.db.Close(); err != nil {
		return err
	}
	if s.db, err = openDatabase(s.path(logFile), false); err != nil {
		return err
	}
	if !s.sealed.Load() {
		if err := s.migrate(); err != nil {
			return err
		}
	}
	return errors.Join(os.RemoveAll(s.path(sealingFile)), os.RemoveAll(s.path(creatingFile)), s.removeOtherSnapshots())
}

func (s *Store) path(elem ...string) string { return filepath.Join(s.o.Dir, filepath.Join(elem...)) }

// Empty reports whether the directory holds no node yet.
func (s *Store) Empty() bool { return s.Identity().Node == "" }

// fail makes err the result of all later operations. After a failed sync the kernel may have
// dropped the pages, so a second attempt could succeed without the data.
func (s *Store) fail(err error) error {
	if s.failure.CompareAndSwap(nil, &err) && s.o.OnFailure != nil {
		s.o.OnFailure(err)
	}
	return s.Err()
}

// Err returns the first damage or failed write, or nil.
func (s *Store) Err() error {
	if err := s.failure.Load(); err != nil {
		return *err
	}
	return nil
}

// Close releases the directory.
func (s *Store) Close() (err error) {
	if s.db != nil {
		err = s.db.Close()
	}
	return errors.Join(err, s.lock.Close())
}
