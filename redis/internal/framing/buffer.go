package framing

import (
	"math/bits"
	"sync"
)

// A connection keeps only small buffers. It takes larger ones from pools that all connections
// share, and returns them after each use. So the memory of an idle connection does not depend on
// its past traffic.
const (
	ownSize = 1 << 10 // Release does not pool buffers of up to this many bytes

	// ChunkSize is the largest pooled buffer, and the size up to which a Queue joins appended data.
	ChunkSize = 1 << chunkLog
	chunkLog  = 16
)

var (
	pooled [chunkLog + 1]sync.Pool // pools of *[]byte, indexed by log2 of the capacity
	boxes  sync.Pool               // reusable empty *[]byte, so that Release can pool a buffer without allocating
)

// Grow prepares an append of n bytes: it returns b, or a copy of it with enough room. Sizes beyond
// ChunkSize are left to append, which does not clear the memory first. It never releases b.
func Grow(b []byte, n int) []byte {
	size := len(b) + n
	if size <= cap(b) || size > ChunkSize {
		return b
	}
	class := bits.Len(uint(size - 1))
	box, _ := pooled[class].Get().(*[]byte)
	if box == nil {
		return append(make([]byte, 0, 1<<class), b...)
	}
	grown := *box
	*box = nil
	boxes.Put(box)
	return append(grown, b...)
}

// Release returns b to the shared pools unless it is small. No reference to its bytes may remain.
// The result is an empty buffer for the owner's next use: b[:0] if b is small, and otherwise nil.
func Release(b []byte) []byte {
	if cap(b) <= ownSize {
		return b[:0]
	}
	if cap(b) <= ChunkSize {
		box, _ := boxes.Get().(*[]byte)
		if box == nil {
			box = new([]byte)
		}
		class := bits.Len(uint(cap(b))) - 1
		*box = b[: 0 : 1<<class]
		pooled[class].Put(box)
	}
	return nil
}

// extend appends data to b, and releases b if a larger buffer replaces it.
func extend(b, data []byte) []byte {
	if len(b)+len(data) <= cap(b) {
		return append(b, data...)
	}
	grown := append(Grow(b, len(data)), data...)
	Release(b)
	return grown
}
