package store

import (
	"errors"
	"fmt"
	"os"

	"github.com/hashicorp/raft"
	"go.etcd.io/bbolt"
)

// verify reads the whole directory without changing it, and loads the manifest.
func (s *Store) verify() error {
	l, err := s.readLabel()
	if err != nil {
		return err
	}
	if l.Node == "" {
		return s.verifyEmpty()
	}
	s.sealed.Store(l.Format == Format)
	if err := s.openLog(); err != nil {
		return err
	}
	m := &manifest{}
	err = s.view(func(tx *bbolt.Tx) error {
		if tx.Bucket(entriesBucket) == nil || tx.Bucket(valuesBucket) == nil {
			return errors.New("a bucket is missing")
		}
		if l.Format != Format {
			return s.describeFormat1(tx, l, m)
		}
		return m.read(tx.Bucket(valuesBucket))
	})
	if err != nil {
		return err
	}
	if m.Node != l.Node {
		return fmt.Errorf(`%w: the files "node" and "log" name different nodes`, ErrDamaged)
	}
	if m.Entries == 0 && m.Snapshot == "" && decodeUint(m.Values[termKey]) <= 1 {
		return s.closeLog() // it never got any history, so it may as well join as a new node
	}
	s.manifest.Store(m)
	if m.Snapshot != "" {
		meta, state, err := s.Snapshots().Open(m.Snapshot)
		if err != nil {
			return err
		}
		m.SnapshotIndex, _ = meta.Index, state.Close()
	}
	return s.view(func(tx *bbolt.Tx) error { return s.verifyEntries(tx, m.SnapshotIndex, m.Entries) })
}

// verifyEmpty checks that a directory without a label holds no history.
func (s *Store) verifyEmpty() error {
	if _, err := os.Stat(s.path(creatingFile)); err == nil {
		return nil
	}
	missing := fmt.Errorf(`%w: the file "node" is missing, but there is a log or snapshot`, ErrDamaged)
	if all, _ := os.ReadDir(s.path(snapshotDir)); len(all) > 0 {
		return missing
	}
	if file, err := os.Stat(s.path(logFile)); errors.Is(err, os.ErrNotExist) || err == nil && file.Size() == 0 {
		return nil
	} else if err != nil {
		return err
	}
	// Format 1 created an empty log while it waited for its peers.
	if err := s.openLog(); err != nil {
		return err
	}
	return errors.Join(s.view(func(tx *bbolt.Tx) error {
		if b := tx.Bucket(entriesBucket); b != nil && b.Stats().KeyN > 0 {
			return missing
		}
		return nil
	}), s.closeLog())
}

func (s *Store) openLog() error {
	name := s.path(logFile)
	file, err := os.Stat(name)
	if err != nil {
		return damaged("the log is missing", err)
	}
	if file.Size() == 0 {
		return damagedLog(errors.New("the file is empty"))
	}
	if s.db, err = openDatabase(name, true); errors.Is(err, ErrLocked) {
		return err
	}
	if err == nil {
		err = verifyPages(name, s.db.Info().PageSize)
	}
	if err != nil {
		return damagedLog(err)
	}
	return nil
}

func (s *Store) closeLog() error {
	db := s.db
	s.db = nil
	return db.Close()
}

// verifyEntries checks every entry, their number, and that none is missing after the snapshot.
func (s *Store) verifyEntries(tx *bbolt.Tx, snapshotIndex uint64, want int) error {
	next, count := snapshotIndex+1, 0
	err := tx.Bucket(entriesBucket).ForEach(func(key, value []byte) error {
		index := decodeUint(key)
		if index > next {
			return fmt.Errorf("entries %d to %d are in neither the log nor a snapshot", next, index-1)
		}
		next, count = max(next, index+1), count+1
		return s.decodeEntry(index, value, new(raft.Log))
	})
	if err == nil && count != want {
		err = fmt.Errorf("it has %d of %d entries", count, want)
	}
	return err
}
