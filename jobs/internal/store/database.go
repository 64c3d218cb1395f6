package store

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"runtime/debug"
	"sync/atomic"
	"time"

	"go.etcd.io/bbolt"
	bbolterrors "go.etcd.io/bbolt/errors"

	"github.com/fdengine/fullduplex/panics"
)

const (
	logFile     = "log"
	lockTimeout = time.Second
)

var (
	entriesBucket = []byte("logs")
	valuesBucket  = []byte("conf")
)

// database is the open log file.
type database struct {
	*bbolt.DB
	name    string
	file    fs.FileInfo
	size    atomic.Int64 // bbolt never shrinks the file
	crashed atomic.Bool  // bbolt panicked, and may still hold its locks
}

func openDatabase(name string, readOnly bool) (*database, error) {
	d := &database{name: name}
	err := d.guard(func() (err error) {
		d.DB, err = bbolt.Open(name, 0o600, &bbolt.Options{
			ReadOnly: readOnly, Timeout: lockTimeout, FreelistType: bbolt.FreelistMapType, NoFreelistSync: true,
		})
		return err
	})
	if errors.Is(err, bbolterrors.ErrTimeout) {
		return nil, ErrLocked
	} else if err != nil {
		return nil, err
	}
	if d.file, err = os.Stat(name); err != nil {
		return nil, errors.Join(err, d.Close())
	}
	return d, nil
}

// guard turns panics and faults in the memory-mapped file into errors.
func (d *database) guard(f func() error) error {
	defer debug.SetPanicOnFault(debug.SetPanicOnFault(true))
	err := panics.Catch("bbolt", f)
	if p, ok := errors.AsType[*panics.Error](err); ok {
		d.crashed.Store(true)
		return damagedLog(fmt.Errorf("%v", p.Value))
	}
	return err
}

func damagedLog(cause error) error {
	if errors.Is(cause, ErrDamaged) {
		return cause
	}
	return damaged("the log is damaged", cause)
}

// transact runs f in a transaction. It first checks the file, because writes to a deleted or
// truncated one would succeed and be lost.
func (d *database) transact(write bool, f func(*bbolt.Tx) error) error {
	size := d.size.Load()
	file, err := os.Stat(d.name)
	if err != nil {
		return damagedLog(err)
	}
	if !os.SameFile(file, d.file) || file.Size() < size {
		return damagedLog(errors.New("it was replaced or truncated while open"))
	}
	d.size.Store(file.Size())
	return d.guard(func() error {
		tx, err := d.Begin(write)
		if err != nil {
			return err
		}
		defer tx.Rollback()
		if err := f(tx); err != nil || !write {
			return err
		}
		return tx.Commit()
	})
}

func (d *database) Close() error {
	if d.crashed.Load() {
		return nil
	}
	return d.DB.Close()
}

func (s *Store) view(f func(*bbolt.Tx) error) error {
	if err := s.Err(); err != nil {
		return err
	}
	if err := s.db.transact(false, f); err != nil {
		return s.fail(damagedLog(err))
	}
	return nil
}

// update lets f change the entries and a copy of the manifest, and commits both with one sync.
func (s *Store) update(f func(entries *bbolt.Bucket, m *manifest) error) error {
	s.writeMu.Lock()
	defer s.writeMu.Unlock()
	if err := s.Err(); err != nil {
		return err
	}
	m := s.manifest.Load().clone()
	err := s.db.transact(true, func(tx *bbolt.Tx) error {
		entries, err := tx.CreateBucketIfNotExists(entriesBucket)
		if err != nil {
			return err
		}
		if err := f(entries, m); err != nil {
			return err
		}
		return m.write(tx)
	})
	if err != nil {
		return s.failWrite(err)
	}
	s.manifest.Store(m)
	return nil
}

func (s *Store) failWrite(err error) error {
	if !errors.Is(err, ErrDamaged) {
		err = fmt.Errorf("%w: %w", ErrWrite, err)
	}
	return s.fail(err)
}
