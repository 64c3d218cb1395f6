package framing

// chunkSize is the size up to which a Queue joins appended data, and the largest buffer it reuses.
const chunkSize = 64 << 10

// Queue is a FIFO of bytes in chunks. Data appended in one call stays in one chunk. The zero value
// is empty.
type Queue struct {
	chunks [][]byte
	size   int
	spare  []byte
}

// Len returns the number of queued bytes.
func (q *Queue) Len() int { return q.size }

// Chunks returns the queued data, valid until the next change.
func (q *Queue) Chunks() [][]byte { return q.chunks }

// Append queues a copy of b.
func (q *Queue) Append(b []byte) {
	switch last := len(q.chunks) - 1; {
	case len(b) == 0:
	case last >= 0 && len(q.chunks[last])+len(b) <= chunkSize:
		q.chunks[last] = append(q.chunks[last], b...)
		q.size += len(b)
	default:
		q.Adopt(append(q.spare, b...))
		q.spare = nil
	}
}

// Adopt queues b itself, which must not be empty.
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
	if q.chunks[0] = nil; len(q.chunks) == 1 {
		q.chunks = q.chunks[:0]
	} else {
		q.chunks = q.chunks[1:]
	}
	return b
}

// Recycle takes back a popped chunk for reuse.
func (q *Queue) Recycle(b []byte) {
	if cap(b) <= chunkSize && cap(b) > cap(q.spare) {
		q.spare = b[:0]
	}
}
