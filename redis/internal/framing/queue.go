package framing

// Queue is a FIFO of bytes in chunks. Data appended in one call stays in one chunk. The zero value
// is empty.
type Queue struct {
	chunks [][]byte
	size   int
	spare  []byte // a small empty buffer for the next Append
	grown  bool   // the chunks slice has held several elements, so its backing array may be large
}

// Len returns the number of queued bytes.
func (q *Queue) Len() int { return q.size }

// Chunks returns the queued data, valid until the next change.
func (q *Queue) Chunks() [][]byte { return q.chunks }

// Append queues a copy of b.
func (q *Queue) Append(b []byte) {
	switch last := len(q.chunks) - 1; {
	case len(b) == 0:
	case last >= 0 && len(q.chunks[last])+len(b) <= ChunkSize:
		q.chunks[last] = extend(q.chunks[last], b)
		q.size += len(b)
	case len(b) <= cap(q.spare):
		q.Adopt(append(q.spare, b...))
		q.spare = nil
	default:
		q.Adopt(append(Grow(nil, len(b)), b...))
	}
}

// Adopt queues b without copying it, and takes ownership. b must not be empty.
func (q *Queue) Adopt(b []byte) {
	q.chunks = append(q.chunks, b)
	q.size += len(b)
}

// Pop removes the oldest chunk; nil if there is none.
func (q *Queue) Pop() []byte {
	if len(q.chunks) == 0 {
		return nil
	}
	b := q.chunks[0]
	q.size -= len(b)
	q.chunks[0] = nil
	switch {
	case len(q.chunks) > 1:
		q.chunks, q.grown = q.chunks[1:], true
	case q.grown:
		q.chunks, q.grown = nil, false
	default:
		q.chunks = q.chunks[:0]
	}
	return b
}

// Recycle takes back a popped chunk for reuse. No reference to it may remain.
func (q *Queue) Recycle(b []byte) {
	b = Release(b)
	if cap(b) > cap(q.spare) {
		q.spare = b
	}
}
