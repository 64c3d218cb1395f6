package store

import (
	"slices"
	"sync"

	"github.com/hashicorp/raft"
)

// cacheBytes bounds the in-memory cache of the newest entries' data.
const cacheBytes = 16 << 20

// bounds is the range of log indexes [First, End). It is zero for an empty log.
type bounds struct{ First, End uint64 }

// entry describes an entry of the log.
type entry struct {
	term uint64
	size uint32
	kind raft.LogType
	data []byte // nil unless cached
}

// entryIndex lists the entries of the log, which has no gaps.
type entryIndex struct {
	sync.RWMutex
	first   uint64
	entries []entry
	evicted int // number of leading entries whose data is known to be evicted
	cached  int // total bytes of cached data
}

func (x *entryIndex) bounds() bounds {
	x.RLock()
	defer x.RUnlock()
	return bounds{x.first, x.first + uint64(len(x.entries))}
}

func (x *entryIndex) get(index uint64) (entry, bool) {
	x.RLock()
	defer x.RUnlock()
	if i := index - x.first; i < uint64(len(x.entries)) {
		return x.entries[i], true
	}
	return entry{}, false
}

func (x *entryIndex) append(index uint64, e entry) {
	x.Lock()
	defer x.Unlock()
	x.first, x.entries = index-uint64(len(x.entries)), append(x.entries, e)
	for x.cached += len(e.data); x.cached > cacheBytes; x.evicted++ {
		x.cached -= len(x.entries[x.evicted].data)
		x.entries[x.evicted].data = nil
	}
}

func (x *entryIndex) withinLocked(b bounds) []entry {
	if b == (bounds{}) {
		return nil
	}
	return x.entries[b.First-x.first : b.End-x.first]
}

func (x *entryIndex) termSum(b bounds) (sum uint64) {
	x.RLock()
	defer x.RUnlock()
	for _, e := range x.withinLocked(b) {
		sum += e.term
	}
	return sum
}

func (x *entryIndex) narrow(to bounds) {
	x.Lock()
	defer x.Unlock()
	if kept := x.withinLocked(to); len(kept) < len(x.entries) {
		x.first = to.First
		x.entries = slices.Clone(kept)
		x.evicted = 0
		x.cached = 0
		for _, e := range kept {
			x.cached += len(e.data)
		}
	}
}

// EntryOverhead is the number of bytes that each entry counts toward log size limits, in addition
// to its data.
const EntryOverhead = 512

// TrailingFrom returns the lowest log index such that the entries from there up to the snapshot's
// index fit in the given number of bytes.
func (s *Store) TrailingFrom(bytes int64) uint64 {
	for index := s.SnapshotIndex(); ; index-- {
		e, ok := s.log.get(index)
		bytes -= int64(e.size) + EntryOverhead
		if !ok || bytes < 0 {
			return index + 1
		}
	}
}
