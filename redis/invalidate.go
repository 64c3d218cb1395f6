package redis

import (
	"context"

	"github.com/cespare/xxhash/v2"

	"github.com/fdengine/fullduplex/fdengine"
)

// Read your own writes. The server sends an invalidation after the reply to the write, or on another
// connection, so the writer could read the cache first. The client therefore invalidates locally
// before it returns the reply. A script or an unknown command may also write keys that it does not
// name: after one, a cache hit first waits for a round trip on the tracking connection, whose reply
// follows all invalidations.

// stripes is the number of write counters that keys are hashed to.
const stripes = 1024

func stripeOf(key []byte) uint64 { return xxhash.Sum64(key) % stripes }

// written invalidates what the encoded requests may have changed. It is called on any connection,
// after their reply arrives and before their caller sees it.
func (s *cache) written(requests []byte) {
	for s != nil && len(requests) > 0 {
		r, n, err := ParseRequest(requests)
		if err != nil || n > len(requests) { // a custom Command may use the inline format
			s.opaque.Add(1)
			return
		}
		requests = requests[n:]
		switch {
		case r.Name == "FLUSHALL", r.Name == "FLUSHDB", r.Name == "SWAPDB":
			s.dropAll()
		case r.Writes:
			for key := range r.Keys() {
				s.drop(key)
			}
			if r.Opaque {
				s.opaque.Add(1)
			}
		}
	}
}

// drop removes a key, and prevents reads in flight from caching its old value.
func (s *cache) drop(key []byte) {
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

// dropAll is drop for every key.
func (s *cache) dropAll() {
	for i := range s.writes {
		s.writes[i].Add(1)
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.clearLocked()
}

// current reports whether the invalidations of all opaque writes have arrived.
func (s *cache) current() bool { return s != nil && s.opaque.Load() <= s.synced.Load() }

// markSynced records a reply to a request that was sent after n opaque writes.
func (s *cache) markSynced(n uint64) {
	for old := s.synced.Load(); old < n && !s.synced.CompareAndSwap(old, n); {
		old = s.synced.Load()
	}
}

// fromCache answers read from the cache, once the invalidations of the first n opaque writes have
// arrived. It reports false for a miss.
func (c *Client) fromCache(ctx context.Context, read *Cmd, n uint64) (bool, error) {
	if c.cache.synced.Load() < n {
		if c.cache.lookup(read) == nil {
			return false, nil
		}
		ping := Ping()
		ping.timeout, ping.fast = read.timeout, read.fast
		if err := c.engine.Do(ctx, ping); fdengine.FateOf(err) != fdengine.Answered { // NOPERM will do
			return false, err
		}
		c.cache.markSynced(n)
	}
	return c.cache.answer(read), nil
}
