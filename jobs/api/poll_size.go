package api

import (
	"hash/maphash"
	"sync/atomic"
)

// leaseSizes estimates the size of lease replies for each set of queues, so that a request need not
// reserve memory for the largest possible reply. A hash collision between sets only makes the
// estimate less accurate.
type leaseSizes struct {
	seed  maphash.Seed
	slots [4096]leaseSize
}

// leaseSize is the estimated size of a lease reply, in bytes. Concurrent updates may be lost.
type leaseSize struct{ bytes atomic.Int32 }

func (s *leaseSizes) of(queues string) *leaseSize {
	return &s.slots[maphash.String(s.seed, queues)%uint64(len(s.slots))]
}

// reservation returns how many bytes to reserve for a lease request for up to count jobs.
func (s *leaseSize) reservation(count int) int {
	return min(2*int(s.bytes.Load()), largestLease(count))
}

// record updates the estimate with the size of a reply. The estimate rises immediately and decays
// slowly.
func (s *leaseSize) record(size int) { s.bytes.Store(max(int32(size), s.bytes.Load()/8*7)) }
