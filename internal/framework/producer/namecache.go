package producer

import (
	"hash/maphash"
	"sync"
	"sync/atomic"
)

// nameCache is a set of names in 512 KiB, which it allocates at its first use. It starts to forget some at
// about 20,000. The zero value is empty, and it is safe for concurrent use.
type nameCache struct {
	once    sync.Once
	seed    maphash.Seed
	buckets *[8192]bucket
}

// bucket holds hashes of names, and 0 in each free place.
type bucket [8]atomic.Uint64

func (c *nameCache) locate(name string) (*bucket, uint64) {
	c.once.Do(func() { c.seed, c.buckets = maphash.MakeSeed(), new([8192]bucket) })
	hash := maphash.String(c.seed, name)
	return &c.buckets[hash>>51], hash | 1
}

func (c *nameCache) has(name string) bool {
	b, hash := c.locate(name)
	for i := range b {
		if b[i].Load() == hash {
			return true
		}
	}
	return false
}

func (c *nameCache) add(name string) {
	b, hash := c.locate(name)
	for i := range b {
		if b[i].CompareAndSwap(0, hash) || b[i].Load() == hash {
			return
		}
	}
	b[hash>>1%uint64(len(b))].Store(hash)
}
