package fdengine

import (
	"sync/atomic"

	"github.com/fdengine/fullduplex/internal/sizedpool"
)

const (
	smallRequest = 16 << 10 // a request up to this size is stored in the call's own buffer
	// maxRefillLog limits the buffers that are allocated in advance, on a guess of the next
	// request's size, to 1<<maxRefillLog bytes.
	maxRefillLog = 20
	// hintLifetime is the number of consecutive smaller requests after which a sizeHint expires.
	hintLifetime = 1024
)

// sizeHint predicts how large a buffer the next request needs, by remembering the largest recent
// request. class is log2 of that buffer size, or 0 if recent requests were small. lifetime counts
// down the smaller requests until the prediction is dropped. Concurrent updates may be lost, which
// only costs an allocation.
type sizeHint struct{ class, lifetime atomic.Int32 }

// borrow returns a pooled buffer of the hinted size for encoding a request. It returns nil if
// recent requests were small, or if a very large buffer is needed and none is free.
func (h *sizeHint) borrow() *sizedpool.Buffer {
	// class is log2 of the buffer size to use, or 0 if all recent requests were small.
	if class := h.class.Load(); class > 0 {
		// Allocate if the pool is empty. Otherwise the encoder would allocate, for every request
		// until the hint expires.
		if class <= maxRefillLog {
			return sizedpool.Get(1 << class)
		}
		return sizedpool.Spare(int(class))
	}
	return nil
}

func (h *sizeHint) record(size int) {
	switch class := int(h.class.Load()); {
	case size > smallRequest && size <= sizedpool.MaxSize && sizedpool.Class(size) >= class:
		h.lifetime.Store(hintLifetime)
		h.class.Store(int32(sizedpool.Class(size)))
	case class > 0 && h.lifetime.Add(-1) <= 0:
		h.class.Store(0)
	}
}

// appendRequest encodes the call's command into c.request.
func (c *call) appendRequest() error {
	dst := c.request[:0]
	scratch := c.engine.hint.borrow()
	if scratch != nil {
		dst = scratch.B
	}

	request, err := c.appendTo(dst)
	size := len(request)

	// A result outside dst is copied below, because it may be the command's own memory.
	inPlace := size > 0 && cap(dst) > 0 && &request[0] == &dst[:1][0]
	switch {
	case err != nil:
	case inPlace && scratch == nil:
		c.request = dst[:size]
	case size <= smallRequest:
		c.request = append(c.request[:0], request...)
	case inPlace && size > cap(dst)/2:
		c.useBuffer(scratch, size)
		scratch = nil
	default:
		c.useBuffer(sizedpool.Get(size), size)
		copy(c.request, request)
	}

	sizedpool.Put(scratch)
	c.engine.hint.record(size)
	return err
}

// useBuffer makes the call store its request, which is size bytes long, in the pooled buffer b.
func (c *call) useBuffer(b *sizedpool.Buffer, size int) {
	// Keep the call's own buffer in b.B until returnBuffer swaps the two back.
	c.borrowed = b
	c.request, b.B = b.B[:size], c.request
}

// returnBuffer empties c.request. If a large request took its memory from the shared buffer pools,
// that memory goes back. Call it only when the engine holds no reference to c. A cancellation does
// not ensure that: the writer may still be reading the request.
func (c *call) returnBuffer() {
	if b := c.borrowed; b != nil {
		c.borrowed = nil
		c.request, b.B = b.B, c.request
		sizedpool.Put(b)
	}
	c.request = c.request[:0]
}

// resize moves the unread bytes to a buffer of at least size bytes.
func (r *reader) resize(size int) {
	b := sizedpool.Get(size)
	buf := b.B[:cap(b.B)]
	r.r, r.w = 0, copy(buf, r.buf[r.r:r.w])
	sizedpool.Put(r.borrowed)
	r.borrowed = b
	r.buf = buf
}
