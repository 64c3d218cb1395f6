package api

import (
	"hash/maphash"
	"sync/atomic"
)

// leaseSizes remembers about how large the recent leases of some queues were, so that a request need
// not reserve the largest possible reply. Sets of queues that share a slot only blur the estimate.
type leaseSizes struct {
	seed  maphash.Seed
	slots [4096]leaseSize
}

// leaseSize is an estimate in bytes. Concurrent updates may be lost.
type leaseSize struct{ bytes atomic.Int32 }

func (s *leaseSizes) of(queues string) *leaseSize {
	return &s.slots[maphash.String(s.seed, queues)%uint64(len(s.slots))]
}

// reservation returns the share for a request of up to count jobs.
func (s *leaseSize) reservation(count int) int {
	return min(2*int(s.bytes.Load()), largestLease(count))
}

// record notes the size of a reply. The estimate rises at once, and falls slowly.
func (s *leaseSize) record(size int) { s.bytes.Store(max(int32(size), s.bytes.Load()/8*7)) }
