package cache

import (
	"github.com/cespare/xxhash/v2"

	"github.com/fdengine/fullduplex/redis/internal/command"
)

// This file lets a client read its own writes. The server sends an invalidation after the reply to
// the write, or on another connection, so the writer could read a stale cache entry first. The
// client therefore invalidates locally before it returns the reply.
//
// A script or an unknown command may also write keys that it does not name. After such an opaque
// write, a cache hit first waits for a round trip on the tracking connection, whose reply follows
// all invalidations.

// stripes is the number of write counters that keys are hashed to.
const stripes = 1024

func stripeOf(key []byte) uint64 { return xxhash.Sum64(key) % stripes }

// Written invalidates what the encoded requests may have changed. Call it for any connection, after
// their reply arrives and before their caller sees it.
func (s *Cache) Written(requests []byte) {
	for s != nil && len(requests) > 0 {
		a, n, err := command.Split(requests)
		// Count an unparsable request, such as an inline command, as a write with unknown keys.
		if err != nil || n > len(requests) {
			s.opaque.Add(1)
			return
		}
		requests = requests[n:]
		switch e, name := command.Lookup(&a); {
		case name == "FLUSHALL", name == "FLUSHDB", name == "SWAPDB":
			s.dropAll()
		case e.Writes:
			e.EachKey(&a, false, func(key []byte) bool { s.drop(key); return true })
			if e.Script || !e.Known {
				s.opaque.Add(1)
			}
		}
	}
}

// drop removes a key, and prevents reads in flight from caching its old value.
func (s *Cache) drop(key []byte) {
	s.writes[stripeOf(key)].Add(1)
	s.mu.RLock()
	cached := s.mu.keys[string(key)] != nil
	s.mu.RUnlock()
	if cached {
		s.mu.Lock()
		defer s.mu.Unlock()
		s.dropLocked(string(key))
	}
}

// dropAll removes all keys, and prevents reads in flight from caching old values.
func (s *Cache) dropAll() {
	for i := range s.writes {
		s.writes[i].Add(1)
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.clearLocked()
}

// Current reports whether the server's invalidations have arrived for all of this client's writes
// with unknown keys, such as scripts.
func (s *Cache) Current() bool { return s != nil && s.opaque.Load() <= s.synced.Load() }

// MarkSynced records that the invalidations have arrived for this client's first n writes with
// unknown keys. Call it on the reply to a request that was sent after those writes.
func (s *Cache) MarkSynced(n uint64) {
	for old := s.synced.Load(); old < n && !s.synced.CompareAndSwap(old, n); {
		old = s.synced.Load()
	}
}

// Version is a snapshot of the counts of this client's writes, taken before a read is sent. It
// reveals writes that happen while the read is in flight.
type Version struct {
	writes uint64 // count of writes to keys in the same hash bucket as the read's key
	Opaque uint64 // count of writes with unknown keys; see Cache.Opaque
}

// Version returns the current write counts, to be taken before a read of key is sent.
func (s *Cache) Version(key []byte) Version {
	return Version{s.writes[stripeOf(key)].Load(), s.opaque.Load()}
}

// Opaque returns the number of this client's writes whose keys are not all known.
func (s *Cache) Opaque() uint64 { return s.opaque.Load() }

// Synced reports whether the invalidations have arrived for this client's first n writes with
// unknown keys.
func (s *Cache) Synced(n uint64) bool { return s.synced.Load() >= n }
