package store

import (
	"errors"
	"fmt"
	"runtime"
	"sync"
	"sync/atomic"
	"syscall"

	"github.com/cockroachdb/pebble/v2/vfs"
)

// WorkingSpace is the disk space, in bytes, needed to flush the write buffers and rewrite one file
// of payloads.
const WorkingSpace = 4 * memTableSize

const (
	minMemTable = 256 << 10
	pieceFormat = "RESERVE.%d"
)

// reserve is disk space preallocated in empty files (pieces), because freeing space on a full disk
// takes writes too. A write that finds the disk full deletes one piece and is retried. Releasing
// one piece at a time keeps another program that is filling the disk from taking the rest. Pieces
// hold no data, and may be lost or deleted at any time.
//
// It has no effect on a file system that cannot preallocate, such as ZFS. There the operator must
// keep other programs from filling the disk.
//
// du shows the reserve, and ls -l does not. The free space that a node reports differs from that of
// df, because it allows for the reserve and the next snapshot.
type reserve struct {
	sync.Mutex
	fs      vfs.FS       // the underlying file system; unlike Options.FS, it never releases pieces
	held    atomic.Int64 // number of allocated pieces, which count from 1; more may remain from an earlier run
	adopted bool         // pieces left by an earlier run have been counted in the held field
}

// memTableFor returns the size of a write buffer, scaled down for a small disk. Write-ahead files
// occupy several times that size.
func memTableFor(fs vfs.FS, dir string) int64 {
	if disk, err := fs.GetDiskUsage(dir); err == nil && disk.TotalBytes > 0 {
		return int64(min(max(disk.TotalBytes/64, minMemTable), memTableSize))
	}
	return memTableSize
}

func (s *Store) pieceSize() int64 { return min(s.memTable, 4<<20) }

func (s *Store) piecePath(n int64) string { return s.path(databaseDir, fmt.Sprintf(pieceFormat, n)) }

// Reserved returns the bytes that [Store.Reserve] has set aside.
func (s *Store) Reserved() int64 { return s.reserve.held.Load() * s.pieceSize() }

// Reserve adjusts the space set aside for a full disk to about the given number of bytes, as far as
// there is room. It does nothing except on Linux.
func (s *Store) Reserve(bytes int64) {
	r, want := &s.reserve, bytes/s.pieceSize()
	r.Lock()
	defer r.Unlock()
	if runtime.GOOS != "linux" || s.Err() != nil {
		return
	}
	if !r.adopted { // reallocate the pieces of an earlier run, since copying a directory drops their preallocated space
		for last := s.lastPiece(); r.held.Load() < last && s.allocateLocked(); {
		}
		r.adopted = true
	}
	hasRoom := func(bytes int64) bool {
		disk, err := r.fs.GetDiskUsage(s.o.Dir)
		return err == nil && disk.AvailBytes > uint64(bytes)
	}
	for r.held.Load() < want && hasRoom(3*s.pieceSize()) && s.allocateLocked() {
	}
	for r.held.Load() > want && hasRoom(s.Reserved()) && s.releasePieceLocked() {
	}
}

func (s *Store) allocateLocked() bool {
	f, err := s.reserve.fs.OpenReadWrite(s.piecePath(s.reserve.held.Load()+1), vfs.WriteCategoryUnspecified)
	if err != nil || errors.Join(f.Preallocate(0, s.pieceSize()), f.Close()) != nil {
		return false
	}
	s.reserve.held.Add(1)
	return true
}

func (s *Store) lastPiece() (last int64) {
	names, _ := s.reserve.fs.List(s.path(databaseDir))
	for _, name := range names {
		var n int64
		if _, err := fmt.Sscanf(name, pieceFormat, &n); err == nil {
			last = max(last, n)
		}
	}
	return last
}

// releasePiece deletes a piece of the reserve, and reports whether there was one.
func (s *Store) releasePiece() bool {
	s.reserve.Lock()
	defer s.reserve.Unlock()
	return s.releasePieceLocked()
}

func (s *Store) releasePieceLocked() bool {
	last := s.lastPiece()
	s.reserve.held.Store(min(s.reserve.held.Load(), max(last-1, 0)))
	return last > 0 && s.reserve.fs.Remove(s.piecePath(last)) == nil
}

// checkSpace returns an error unless the given number of bytes is free or reserved. Call it before
// a large write: filling the disk would make a concurrent append fail too, which stops the node.
func (s *Store) checkSpace(what string, bytes int64) error {
	if disk, err := s.o.FS.GetDiskUsage(s.o.Dir); err == nil && disk.TotalBytes > 0 && disk.AvailBytes+uint64(s.Reserved()) < uint64(bytes) {
		return fmt.Errorf("storing %s in %s: %w", what, s.o.Dir, syscall.ENOSPC)
	}
	return nil
}

func diskFull(err error) bool {
	return errors.Is(err, syscall.ENOSPC) || errors.Is(err, syscall.EDQUOT)
}
