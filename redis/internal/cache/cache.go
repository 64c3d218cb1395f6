// Package cache stores the replies of one primary for client-side caching, and invalidates them. It
// does no I/O: package redis sends the reads and passes on the server's invalidations.
package cache

import (
	"context"
	"errors"
	"sync"
	"sync/atomic"
	"time"

	"github.com/fdengine/fullduplex/fdengine"
	"github.com/fdengine/fullduplex/pool"
	"github.com/fdengine/fullduplex/proto/resp"
	"github.com/fdengine/fullduplex/redis/internal/command"
	"github.com/fdengine/fullduplex/redis/internal/failure"
)

// Cache holds replies by request. All replies come from one connection with CLIENT TRACKING on, and
// only that connection's reader goroutine adds them. A Cache is safe for concurrent use. The
// methods Stats, Lookup, Current, Track and Written accept a nil Cache.
type Cache struct {
	limit        int                       // maximum size in bytes
	conn         atomic.Pointer[pool.Conn] // the connection with CLIENT TRACKING on, or nil
	hits, misses atomic.Uint64
	writes       [stripes]atomic.Uint64 // counts of this client's writes, indexed by a hash of the key
	opaque       atomic.Uint64          // count of this client's writes whose keys are not all known
	synced       atomic.Uint64          // count of writes with unknown keys whose invalidations have arrived
	mu           struct {
		sync.RWMutex
		replies map[string]*Reply // keyed by the encoded arguments
		keys    map[string]*cachedKey
		bytes   int
		fetches map[string]*Fetch // reads in flight, keyed by the encoded arguments
	}
}

// cachedKey groups the cached replies for one Redis key, which are invalidated together.
type cachedKey struct {
	requests []string // the encoded arguments of the key's cached requests
	bytes    int
	used     atomic.Bool // the key was used since the last eviction pass
}

// Reply is a cached reply. It is immutable.
type Reply struct {
	Frame string
	Text  string        // the value of Cmd.Text, as a substring of Frame; empty unless the reply is a bulk string
	asked time.Time     // when its read was sent
	lasts time.Duration // how long it is valid after that
	key   *cachedKey
}

// New returns a cache of at most limit bytes.
func New(limit int) *Cache {
	s := &Cache{limit: limit}
	s.mu.fetches = map[string]*Fetch{}
	s.clearLocked()
	return s
}

// Lookup returns the unexpired reply to a request, if it is younger than ttl, or else nil. It also returns nil
// once the tracking connection leads to a former primary.
func (s *Cache) Lookup(a *command.Args, ttl time.Duration) *Reply {
	if s == nil || a.Extra != nil || !a.Named {
		return nil
	}
	if conn := s.conn.Load(); conn == nil || conn.ShouldHandoff() {
		return nil
	}
	s.mu.RLock()
	r := s.mu.replies[string(a.Enc)]
	s.mu.RUnlock()
	if r == nil || time.Since(r.asked) >= min(ttl, r.lasts) {
		return nil
	}
	return r
}

// Fetch is a read in flight, shared by concurrent misses.
type Fetch struct {
	request  string
	failFast bool
	done     chan struct{}
	err      error // valid once done is closed
}

// Join returns the fetch in flight for a request, or starts one. If leader is true, the caller must
// send the read and then call Finish.
func (s *Cache) Join(a *command.Args, failFast bool) (f *Fetch, leader bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	f = s.mu.fetches[string(a.Enc)]
	if f != nil {
		return f, false
	}
	f = &Fetch{request: string(a.Enc), failFast: failFast, done: make(chan struct{})}
	s.mu.fetches[f.request] = f
	return f, true
}

// Finish ends the shared read f with err, and wakes the callers that wait for it.
func (s *Cache) Finish(f *Fetch, err error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	delete(s.mu.fetches, f.request)
	f.err = err
	close(f.done)
}

// overhead approximates the bookkeeping memory of one reply or key, in bytes.
const overhead = 200

// Keep stores the reply to a read of key, unless this client may have written the key since the
// read was sent.
func (s *Cache) Keep(a *command.Args, key, frame []byte, asked time.Time, lasts time.Duration, sent Version) {
	size := len(a.Enc) + len(frame) + overhead
	if len(key)+size+overhead > s.limit {
		return
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.writes[stripeOf(key)].Load() != sent.writes {
		return
	}
	k := s.mu.keys[string(key)]
	if k == nil {
		k = &cachedKey{bytes: len(key) + overhead}
		s.mu.keys[string(key)] = k
		s.mu.bytes += k.bytes
	}
	request, r := string(a.Enc), &Reply{Frame: string(frame), asked: asked, lasts: lasts, key: k}
	reader := resp.NewReader(frame)
	if text, err := reader.Bytes(); err == nil && frame[0] == byte(resp.TypeBulk) {
		end := len(r.Frame) - len("\r\n")
		r.Text = r.Frame[end-len(text) : end]
	}
	if old := s.mu.replies[request]; old != nil {
		size -= len(request) + len(old.Frame) + overhead
	} else {
		k.requests = append(k.requests, request)
	}
	s.mu.replies[request] = r
	k.bytes += size
	s.mu.bytes += size
	k.used.Store(true)
	s.makeRoomLocked()
}

// makeRoomLocked evicts keys in map order until the cache is within its limit. It skips keys that
// were used since the last pass, up to 16 in a row.
func (s *Cache) makeRoomLocked() {
	for passed := 0; s.mu.bytes > s.limit; {
		for key, k := range s.mu.keys {
			if passed < 16 && k.used.Swap(false) {
				passed++
				continue
			}
			s.dropLocked(key)
			passed = 0
			if s.mu.bytes <= s.limit {
				break
			}
		}
	}
}

func (s *Cache) dropLocked(key string) {
	if k := s.mu.keys[key]; k != nil {
		s.mu.bytes -= k.bytes
		delete(s.mu.keys, key)
		for _, request := range k.requests {
			delete(s.mu.replies, request)
		}
	}
}

// Invalidate drops the keys that r lists, or all keys if r holds a null.
func (s *Cache) Invalidate(r resp.Reader) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if r.Null() {
		s.clearLocked()
		return
	}
	n, err := r.Array()
	for ; n > 0 && err == nil; n-- {
		var key string
		if key, err = r.Text(); err == nil {
			s.dropLocked(key)
		}
	}
}

func (s *Cache) clearLocked() {
	s.mu.replies = map[string]*Reply{}
	s.mu.keys = map[string]*cachedKey{}
	s.mu.bytes = 0
}

// Track empties the cache and makes conn, which may be nil, the tracking connection.
func (s *Cache) Track(conn *pool.Conn) {
	if s == nil {
		return
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.conn.Store(conn)
	s.clearLocked()
}

// Hit is like Lookup, and counts the reply as used.
func (s *Cache) Hit(a *command.Args, ttl time.Duration) *Reply {
	r := s.Lookup(a, ttl)
	if r != nil {
		if !r.key.used.Load() {
			r.key.used.Store(true)
		}
		s.hits.Add(1)
	}
	return r
}

// Miss counts a read that goes to the server.
func (s *Cache) Miss() { s.misses.Add(1) }

// Stats holds the cache's counters. It has the same fields as redis.CacheStats.
type Stats struct {
	Keys, Bytes  int
	Hits, Misses uint64
}

// Stats returns a snapshot.
func (s *Cache) Stats() Stats {
	if s == nil {
		return Stats{}
	}
	s.mu.RLock()
	defer s.mu.RUnlock()
	return Stats{Keys: len(s.mu.keys), Bytes: s.mu.bytes, Hits: s.hits.Load(), Misses: s.misses.Load()}
}

// fetchWait bounds the wait for another caller's read of the same request. A callback that runs on
// the connection's reader goroutine blocks that read, so an unbounded wait there would deadlock.
const fetchWait = 5 * time.Second

// Await waits for the fetch. If it failed because of an outage, Await returns that failure, so that
// a caller does not wait for MaxOutage a second time.
func (f *Fetch) Await(ctx context.Context) error {
	select {
	case <-f.done:
		if e, ok := errors.AsType[*fdengine.CallError](f.err); ok && !f.failFast && e.Class == fdengine.ErrUnavailable {
			return failure.NotSent(e.Class, e.Cause)
		}
	case <-ctx.Done():
		return failure.Canceled(ctx, fdengine.NotSent)
	case <-time.After(fetchWait):
	}
	return nil
}
