// Package scriptcache keeps the sources of recently used Lua scripts, so that they can be loaded
// into a server that has lost them. It does not talk to servers.
package scriptcache

import (
	"container/list"
	"crypto/sha1"
	"encoding/hex"
	"sync"
	"sync/atomic"
)

// Limits of a Cache. Beyond them the least recently used scripts are dropped.
const (
	MaxScripts = 1024
	MaxBytes   = 16 << 20
	MaxSource  = 512 << 10 // a larger script is not kept
)

// Script is a cached script.
type Script struct {
	Digest, Source string
	Broadcast      atomic.Bool // the script was loaded into all masters of a cluster
}

// Cache is an LRU cache of script sources. It is safe for concurrent use. The zero value is empty.
type Cache struct {
	mu struct {
		sync.Mutex
		byDigest, bySource map[string]*list.Element
		order              list.List // of *Script, most recently used first
		bytes              int
	}
}

// Add keeps a script and returns its digest.
func (c *Cache) Add(source []byte) string {
	if len(source) > MaxSource {
		return digest(source)
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	if s := c.touchLocked(c.mu.bySource[string(source)]); s != nil {
		return s.Digest
	}
	if c.mu.byDigest == nil {
		c.mu.byDigest, c.mu.bySource = map[string]*list.Element{}, map[string]*list.Element{}
	}
	s := &Script{Digest: digest(source), Source: string(source)}
	e := c.mu.order.PushFront(s)
	c.mu.byDigest[s.Digest], c.mu.bySource[s.Source] = e, e
	for c.mu.bytes += len(source); c.mu.bytes > MaxBytes || c.mu.order.Len() > MaxScripts; {
		old := c.mu.order.Remove(c.mu.order.Back()).(*Script)
		delete(c.mu.byDigest, old.Digest)
		delete(c.mu.bySource, old.Source)
		c.mu.bytes -= len(old.Source)
	}
	return s.Digest
}

// Use returns the script with a lower-case digest and marks it as used; nil if it is not cached.
func (c *Cache) Use(digest string) *Script {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.touchLocked(c.mu.byDigest[digest])
}

func (c *Cache) touchLocked(e *list.Element) *Script {
	if e == nil {
		return nil
	}
	c.mu.order.MoveToFront(e)
	return e.Value.(*Script)
}

// All returns the scripts, most recently used first.
func (c *Cache) All() (all []*Script) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for e := c.mu.order.Front(); e != nil; e = e.Next() {
		all = append(all, e.Value.(*Script))
	}
	return all
}

// Clear drops all scripts.
func (c *Cache) Clear() {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.mu.byDigest = nil
	c.mu.bySource = nil
	c.mu.bytes = 0
	c.mu.order.Init()
}

func digest(source []byte) string {
	sum := sha1.Sum(source)
	return hex.EncodeToString(sum[:])
}
