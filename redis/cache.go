package redis

import (
	"sync"
	"sync/atomic"
	"time"

	"github.com/fdengine/fullduplex/pool"
	"github.com/fdengine/fullduplex/proto/resp"
)

// cache holds replies by request. The replies of one connection are in it, whose reader alone adds to
// it. A nil cache is empty.
type cache struct {
	most         int                       // bytes
	conn         atomic.Pointer[pool.Conn] // that tells of changes; nil: there is none
	hits, misses atomic.Uint64
	writes       [stripes]atomic.Uint64 // of this client, by stripeOf their keys
	opaque       atomic.Uint64          // writes of this client whose keys are not all known
	synced       atomic.Uint64          // how many of those have had their invalidations delivered
	mu           struct {
		sync.RWMutex
		replies map[string]*cachedReply // by arguments
		keys    map[string]*cachedKey
		bytes   int
		asked   map[string]*fetch // by arguments
	}
}

// cachedKey is what is dropped together.
type cachedKey struct {
	requests []string // with a reply
	bytes    int
	used     atomic.Bool // since somebody looked for room here
}

// cachedReply does not change.
type cachedReply struct {
	frame string
	text  string // the part of frame that Cmd.Text returns, if that is a bulk string; else empty
	until time.Time
	key   *cachedKey
}

// CacheStats is a snapshot of what Cached has.
type CacheStats struct {
	Keys, Bytes  int
	Hits, Misses uint64 // reads answered from memory, and by the server
}

func newCache(most int) *cache {
	s := &cache{most: most}
	s.mu.asked = map[string]*fetch{}
	s.clearLocked()
	return s
}

func (s *cache) stats() CacheStats {
	if s == nil {
		return CacheStats{}
	}
	s.mu.RLock()
	defer s.mu.RUnlock()
	return CacheStats{Keys: len(s.mu.keys), Bytes: s.mu.bytes, Hits: s.hits.Load(), Misses: s.misses.Load()}
}

// lookup returns the unexpired reply to c, if the tracking connection still leads to the right server.
func (s *cache) lookup(c *Cmd) *cachedReply {
	if s == nil || c.args.more != nil || !c.args.worded {
		return nil
	}
	if conn := s.conn.Load(); conn == nil || conn.ShouldHandoff() {
		return nil
	}
	s.mu.RLock()
	r := s.mu.replies[string(c.args.enc)]
	s.mu.RUnlock()
	if r == nil || time.Until(r.until) <= 0 {
		return nil
	}
	return r
}

// answer gives c its cached reply, if there is one.
func (s *cache) answer(c *Cmd) bool {
	r := s.lookup(c)
	if r == nil {
		return false
	}
	if !r.key.used.Load() {
		r.key.used.Store(true)
	}
	s.hits.Add(1)
	c.cached = r
	return true
}

// fetch is a read in flight, shared by concurrent misses.
type fetch struct {
	request  string
	failFast bool
	done     chan struct{}
	err      error // valid once done is closed
}

// join returns the fetch for c. The leader must send the read and then call finish.
func (s *cache) join(c *Cmd) (f *fetch, leader bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if f = s.mu.asked[string(c.args.enc)]; f != nil {
		return f, false
	}
	f = &fetch{request: string(c.args.enc), failFast: c.fast, done: make(chan struct{})}
	s.mu.asked[f.request] = f
	return f, true
}

func (s *cache) finish(f *fetch, err error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	delete(s.mu.asked, f.request)
	f.err = err
	close(f.done)
}

// overhead is about what a reply takes beside its bytes, and a key likewise.
const overhead = 200

// keep takes the reply of c until then, unless its key's write counter has moved on from writes.
func (s *cache) keep(c *Cmd, until time.Time, writes uint64) {
	key, _ := c.Key()
	size := len(c.args.enc) + len(c.reply) + overhead
	if len(key)+size+overhead > s.most {
		return
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.writes[stripeOf(key)].Load() != writes {
		return
	}
	k := s.mu.keys[string(key)]
	if k == nil {
		k = &cachedKey{bytes: len(key) + overhead}
		s.mu.keys[string(key)] = k
		s.mu.bytes += k.bytes
	}
	request, r := string(c.args.enc), &cachedReply{frame: string(c.reply), until: until, key: k}
	if text, err := c.Bytes(); err == nil && c.reply[0] == byte(resp.TypeBulk) {
		end := len(r.frame) - len("\r\n")
		r.text = r.frame[end-len(text) : end]
	}
	if old := s.mu.replies[request]; old != nil {
		size -= len(request) + len(old.frame) + overhead
	} else {
		k.requests = append(k.requests, request)
	}
	s.mu.replies[request] = r
	k.bytes += size
	s.mu.bytes += size
	k.used.Store(true)
	s.makeRoomLocked()
}

// makeRoomLocked drops keys, in no order, until the rest fits. One that was used since the last look
// stays, unless there are many in a row.
func (s *cache) makeRoomLocked() {
	for passed := 0; s.mu.bytes > s.most; {
		for key, k := range s.mu.keys {
			if passed < 16 && k.used.Swap(false) {
				passed++
				continue
			}
			s.dropLocked(key)
			if passed = 0; s.mu.bytes <= s.most {
				break
			}
		}
	}
}

func (s *cache) dropLocked(key string) {
	if k := s.mu.keys[key]; k != nil {
		s.mu.bytes -= k.bytes
		delete(s.mu.keys, key)
		for _, request := range k.requests {
			delete(s.mu.replies, request)
		}
	}
}

// invalidate drops the keys that r lists; all, if it is a null.
func (s *cache) invalidate(r resp.Reader) {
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

func (s *cache) clearLocked() {
	s.mu.replies, s.mu.keys, s.mu.bytes = map[string]*cachedReply{}, map[string]*cachedKey{}, 0
}

// follow drops everything, since conn, or nothing, tells of changes from now on.
func (s *cache) follow(conn *pool.Conn) {
	if s == nil {
		return
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.conn.Store(conn)
	s.clearLocked()
}
