package store

import (
	"slices"
	"sync"

	"github.com/hashicorp/raft"
)

// cacheBytes bounds the data of the newest entries that stays in memory.
const cacheBytes = 16 << 20

// bounds are the log indexes [First, End), or zero.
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
	evicted int // leading entries that certainly have no data
	cached  int // bytes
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
		x.first, x.entries, x.evicted, x.cached = to.First, slices.Clone(kept), 0, 0
		for _, e := range kept {
			x.cached += len(e.data)
		}
	}
}

// EntryOverhead is what an entry counts beside its data, in limits on the size of the log.
const EntryOverhead = 512

// TrailingFrom returns the lowest index from which the entries up to the snapshot fit in that many
// bytes.
func (s *Store) TrailingFrom(bytes int64) uint64 {
	for index := s.SnapshotIndex(); ; index-- {
		e, ok := s.log.get(index)
		if bytes -= int64(e.size) + EntryOverhead; !ok || bytes < 0 {
			return index + 1
		}
	}
}
