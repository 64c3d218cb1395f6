// Package sizedpool holds the byte buffers that all engines and clients share, in one pool per
// size. With a single pool, a small request could get a large buffer, and limits on
// queued bytes would no longer bound the memory in use. It is safe for concurrent use.
package sizedpool

import (
	"math/bits"
	"sync"

	"github.com/valyala/bytebufferpool"
)

const (
	maxClass = 26
	// MaxSize is the capacity of the largest pooled buffer. Larger ones are left to the garbage
	// collector.
	MaxSize = 1 << maxClass
)

// Buffer is a pooled buffer. Its holder must not change the capacity of B.
type Buffer = bytebufferpool.ByteBuffer

// steps is the number of capacities from one power of two to the next.
const steps = 4

// pools has one pool for each capacity; see poolOf. A bytebufferpool.Pool would allocate buffers of the
// size that it has seen most, rounded up to a power of two.
var pools [(maxClass + 1) * steps]sync.Pool

// Class returns log2 of the capacity of the buffer that Get returns for size bytes.
func Class(size int) int { return bits.Len(uint(size - 1)) }

// poolOf returns the pool with the smallest buffers that hold size bytes, and their capacity.
func poolOf(size int) (pool *sync.Pool, capacity int) {
	class := Class(max(size, 2*steps))
	half := 1 << (class - 1)
	step := half / steps
	index := max(size-half-1, 0) / step
	return &pools[class*steps+index], half + (index+1)*step
}

// Get returns an empty buffer whose capacity is size, rounded up to a power of two. size must be
// positive.
func Get(size int) *Buffer {
	if size <= MaxSize {
		size = 1 << Class(size)
	}
	return Tight(size)
}

// Tight is like Get, but rounds the capacity up by at most a quarter. The cost is that buffers are
// reused less often when sizes vary.
func Tight(size int) *Buffer {
	if size > MaxSize {
		return &Buffer{B: make([]byte, 0, size)}
	}
	pool, capacity := poolOf(size)
	if b, ok := pool.Get().(*Buffer); ok {
		return b
	}
	return &Buffer{B: make([]byte, 0, capacity)}
}

// Spare is like Get for a size of 1<<class, but returns nil instead of allocating.
func Spare(class int) *Buffer {
	pool, _ := poolOf(1 << class)
	b, _ := pool.Get().(*Buffer)
	return b
}

// Put returns a buffer to its pool. No references to it may remain. b may be nil.
func Put(b *Buffer) {
	if b == nil || cap(b.B) > MaxSize {
		return
	}
	if pool, capacity := poolOf(cap(b.B)); capacity == cap(b.B) {
		b.B = b.B[:0]
		pool.Put(b)
	}
}
