package producer

import (
	"hash/maphash"
	"math/rand/v2"
	"sync"
	"sync/atomic"
)

// siblingCache keeps up to 2,048 siblings, in under 4 MiB, because building one costs as much as encoding
// a job. The zero value is empty, and it is safe for concurrent use.
type siblingCache struct {
	once    sync.Once
	seed    maphash.Seed
	buckets *[512]siblingBucket
}

// siblingBucket fills one line of the CPU's cache. A hash only says which sibling is worth comparing.
type siblingBucket [4]struct {
	hash    atomic.Uint64
	sibling atomic.Pointer[sibling]
}

// maxCachedName bounds the memory of a sibling, whose keys each repeat its name.
const maxCachedName = 100

func (c *siblingCache) locate(name string) (*siblingBucket, uint64) {
	c.once.Do(func() { c.seed, c.buckets = maphash.MakeSeed(), new([512]siblingBucket) })
	hash := maphash.String(c.seed, name)
	return &c.buckets[hash%uint64(len(c.buckets))], hash
}

// get returns the sibling with that name, or nil.
func (c *siblingCache) get(name string) *sibling {
	b, hash := c.locate(name)
	for i := range b {
		if b[i].hash.Load() != hash {
			continue
		}
		if s := b[i].sibling.Load(); s != nil && s.queue.Name == name {
			return s
		}
	}
	return nil
}

func (c *siblingCache) add(s *sibling) {
	name := s.queue.Name
	if len(name) > maxCachedName || c.get(name) != nil {
		return
	}

	b, hash := c.locate(name)
	place := &b[rand.N(len(b))]
	for i := range b {
		if b[i].sibling.Load() == nil {
			place = &b[i]
		}
	}
	place.sibling.Store(s)
	place.hash.Store(hash)
}
