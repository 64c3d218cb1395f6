package store

import (
	"encoding/binary"
	"encoding/json"
	"errors"
	"sync"

	"github.com/cespare/xxhash/v2"
	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/vfs"
)

// The keys of the head and manifest records. They sort after all chunks, next to the newest log
// entries.
var (
	headKey     = []byte("head")
	manifestKey = []byte("manifest")
)

// head is a record that is written with every commit. Its TermSum and ManifestSum fields detect
// overwritten log entries, or an older manifest, that have reappeared because a database file was
// lost.
type head struct {
	Commit      uint64
	Log         bounds
	TermSum     uint64 // sum of the terms of all entries in Log
	ManifestSum uint64
}

// writer serializes commits.
type writer struct {
	sync.Mutex
	head      head
	mark      vfs.File // the open mark file (see markFile); nil until the directory's label is committed
	markDirty bool
}

// commitLocked commits the batch that the fill function builds, together with h as the new head
// record. After a synced commit it also writes the commit's number to the mark file.
func (s *Store) commitLocked(h head, o *pebble.WriteOptions, size int, fill func(*pebble.Batch)) error {
	h.Commit++
	err := s.write(o, size, func(b *pebble.Batch) {
		fill(b)
		value, _ := binary.Append(nil, binary.BigEndian, h) // it has a fixed size
		_ = b.Set(headKey, value, nil)
	})
	s.writer.head = h
	if err != nil || !o.Sync || s.writer.mark == nil {
		return err
	}
	return s.advanceMarkLocked()
}

// update calls f to change a copy of the manifest and to shrink the log's bounds, and commits both
// with one sync.
func (s *Store) update(f func(*manifest, *bounds)) error {
	s.writer.Lock()
	defer s.writer.Unlock()
	return s.updateLocked(f)
}

func (s *Store) updateLocked(f func(*manifest, *bounds)) error {
	m, h := s.manifest.Load().clone(), s.writer.head
	f(m, &h.Log)
	if h.Log.First >= h.Log.End {
		h.Log = bounds{}
	}
	value, err := json.Marshal(m)
	if err != nil {
		return err
	}
	h.ManifestSum, h.TermSum = xxhash.Sum64(value), s.log.termSum(h.Log)
	if err := s.commitLocked(h, pebble.Sync, len(value), func(b *pebble.Batch) { _ = b.Set(manifestKey, value, nil) }); err != nil {
		return err
	}
	s.manifest.Store(m)
	s.log.narrow(h.Log)
	return nil
}

// The mark file holds the number of the latest synced commit, which the database must contain at
// startup. It is needed because Pebble cannot distinguish a damaged end of its write-ahead log from
// a torn write, and silently drops both. The mark itself is synced lazily, since a stale mark only
// weakens the check. It fits in one sector, so a power cut cannot tear it.
const (
	markFile    = "log"
	newMarkFile = "log.new" // read in preference to markFile, because during a migration that name still holds the old format's log
	markSize    = 8 + sumSize
)

func (s *Store) writeNewMark() error {
	return s.writeFile(newMarkFile, writeBytes(appendSum(encodeUint(s.writer.head.Commit))))
}

func (s *Store) readMark() (commit uint64, err error) {
	name := markFile
	if s.exists(newMarkFile) {
		name = newMarkFile
	}
	b, err := s.readFile(name)
	if err != nil {
		return 0, damaged("the log is missing", err)
	}
	if len(b) != markSize || !hasSum(b) {
		return 0, damagedLog(errors.New(`the file "log" fails its checksum`))
	}
	return decodeUint(b[:8]), nil
}

func (s *Store) openMark() (err error) {
	if s.exists(newMarkFile) {
		if err := errors.Join(s.o.FS.Rename(s.path(newMarkFile), s.path(markFile)), s.syncDir()); err != nil {
			return err
		}
	}
	if s.writer.mark, err = s.o.FS.OpenReadWrite(s.path(markFile), vfs.WriteCategoryUnspecified); err != nil {
		return err
	}
	return s.advanceMarkLocked() // opening the database has synced every recovered commit
}

func (s *Store) advanceMarkLocked() error {
	err := checkSize(s.o.FS, s.path(markFile), markSize)
	if err == nil {
		_, err = s.writer.mark.WriteAt(appendSum(encodeUint(s.writer.head.Commit)), 0)
	}
	s.writer.markDirty = true
	if err != nil {
		return s.failWrite(err)
	}
	return nil
}

// SyncMark syncs the mark file, so that damage to the commits so far is detectable even after a
// power cut. It must not run concurrently with Close. An error fails the Store.
func (s *Store) SyncMark() {
	s.writer.Lock()
	dirty := s.writer.markDirty
	s.writer.markDirty = false
	s.writer.Unlock()
	if dirty && s.Err() == nil {
		if err := s.writer.mark.SyncData(); err != nil {
			_ = s.failWrite(err)
		}
	}
}

func (s *Store) closeMark() (err error) {
	s.SyncMark()
	s.writer.Lock()
	defer s.writer.Unlock()
	if s.writer.mark != nil {
		err, s.writer.mark = s.writer.mark.Close(), nil
	}
	return err
}
