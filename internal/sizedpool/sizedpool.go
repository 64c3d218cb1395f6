// Package sizedpool holds the byte buffers that all engines and clients share, in one pool per
// power-of-two size. With a single pool, a small request could get a large buffer, and limits on
// queued bytes would no longer bound the memory in use. It is safe for concurrent use.
package sizedpool

import (
	"math/bits"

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

var pools [maxClass + 1]bytebufferpool.Pool

// Class returns log2 of the capacity of a pooled buffer for size bytes, which must be positive.
func Class(size int) int { return bits.Len(uint(size - 1)) }

// Get returns an empty buffer with a capacity of at least size, and less than twice that. size must
// be positive.
func Get(size int) *Buffer {
	if size > MaxSize {
		return &Buffer{B: make([]byte, 0, size)}
	}
	class := Class(size)
	b := pools[class].Get()
	if cap(b.B) != 1<<class {
		b.B = make([]byte, 0, 1<<class)
	}
	return b
}

// Spare returns an empty buffer of the given class if its pool supplies one, and otherwise nil.
func Spare(class int) *Buffer {
	if b := pools[class].Get(); cap(b.B) == 1<<class {
		return b
	}
	return nil
}

// Put returns a buffer to its pool. No references to it may remain. b may be nil.
func Put(b *Buffer) {
	if b != nil && cap(b.B) <= MaxSize {
		b.B = b.B[:cap(b.B)] // bytebufferpool tracks buffer sizes by length, not capacity
		pools[Class(len(b.B))].Put(b)
	}
}
