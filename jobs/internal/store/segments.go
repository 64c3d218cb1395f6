package store

import (
	"cmp"
	"encoding/binary"
	"fmt"
	"slices"
	"sync"

	"github.com/cockroachdb/pebble/v2"

	"github.com/fdengine/fullduplex/jobs/internal/queue"
)

// A segment holds either one log entry, or payloads and outputs from an imported snapshot or a
// repack. Segments are stored in chunks, so that one job's data can be read or kept without the
// rest of the segment.
const (
	chunkSize = 4 << 10
	entryBase = 1 << 40 // a log entry's segment number is entryBase plus its index; imported segments count from 1
)

// address is the key of a chunk.
type address struct {
	segment uint64
	chunk   uint32
}

const addressSize = 12

func (a address) appendKey(b []byte) []byte {
	return binary.BigEndian.AppendUint32(binary.BigEndian.AppendUint64(b, a.segment), a.chunk)
}

func (a address) key() []byte { return a.appendKey(make([]byte, 0, addressSize)) }

func (a address) next() address { return address{a.segment, a.chunk + 1} }

func (a address) compare(b address) int {
	return cmp.Or(cmp.Compare(a.segment, b.segment), cmp.Compare(a.chunk, b.chunk))
}

func addressOf(it *pebble.Iterator) address {
	return address{binary.BigEndian.Uint64(it.Key()), binary.BigEndian.Uint32(it.Key()[8:])}
}

// span is the chunks [first, end) of a segment.
type span struct {
	segment    uint64
	first, end uint32
}

func spanOf(r queue.Ref) span {
	return span{r.Segment, r.Offset / chunkSize, (r.Offset+r.Size-1)/chunkSize + 1}
}

func (p span) from() address { return address{p.segment, p.first} }
func (p span) to() address   { return address{p.segment, p.end} }

// putSegment adds a segment to the batch, split into chunks. Its content is prefix, which must fit
// in one chunk, followed by data.
func putSegment(b *pebble.Batch, segment uint64, prefix, data []byte) {
	for at := (address{segment, 0}); len(prefix)+len(data) > 0; at = at.next() {
		op := b.SetDeferred(addressSize, min(chunkSize, len(prefix)+len(data)))
		at.appendKey(op.Key[:0])
		prefix, data = nil, data[copy(op.Value[copy(op.Value, prefix):], data):]
		_ = op.Finish()
	}
}

// visit passes the chunks of a span to f, and reports whether all of them exist.
func visit(it *pebble.Iterator, p span, f func(chunk)) (complete bool, err error) {
	at := p.from()
	for ok := it.SeekGE(at.key()); ok && addressOf(it) == at; ok = it.Next() {
		data, err := it.ValueAndErr()
		if err != nil {
			return false, err
		}
		f(chunk{at, data})
		at = at.next()
		if at == p.to() {
			return true, nil
		}
	}
	return false, it.Error()
}

type chunk struct {
	address
	data []byte
}

// readAhead is how many chunks Load reads when jobs are read in the order in which they are stored.
const readAhead = 8

// end returns the address after c, whose data may span several chunks.
func (c chunk) end() address {
	return address{c.segment, c.chunk + uint32(len(c.data)+chunkSize-1)/chunkSize}
}

// part returns the bytes of the chunk that belong to r.
func (c chunk) part(r queue.Ref) []byte {
	from := int(r.Offset) - int(c.chunk)*chunkSize
	return c.data[min(max(from, 0), len(c.data)):min(max(from+int(r.Size), 0), len(c.data))]
}

// lastRead caches the chunks that Load has read ahead. It reuses two buffers in alternation,
// because allocating new ones would trigger garbage collections, and each of those has to mark
// every job.
type lastRead struct {
	sync.Mutex
	chunk chunk
	spare []byte
}

// Load implements queue.Storage. Missing or damaged bytes fail the Store.
func (s *Store) Load(dst []byte, r queue.Ref) ([]byte, error) {
	if e, _ := s.log.get(r.Segment - entryBase); e.data != nil {
		return append(dst, e.data[r.Offset-entryHeaderSize:][:r.Size]...), nil
	}
	p, want := spanOf(r), len(dst)+int(r.Size)
	dst = slices.Grow(dst, int(r.Size))
	tail := chunk{address: address{p.segment, p.end - 1}} // cache from r's last chunk on, for the next job
	last := &s.lastRead
	last.Lock()
	if c := &last.chunk; c.data != nil && c.compare(p.from()) <= 0 && p.from().compare(c.end()) <= 0 {
		dst = append(dst, c.part(r)...)
		if len(dst) == want {
			last.Unlock()
			return dst, nil
		}
		p.first = c.end().chunk
		p.end = max(p.end, p.first+readAhead)
	}
	tail.data, last.spare = last.spare[:0], nil
	last.Unlock()
	tail.data = slices.Grow(tail.data, int(p.end-tail.chunk)*chunkSize)
	err := s.scan(p.from().key(), p.to().key(), func(it *pebble.Iterator) error {
		_, err := visit(it, p, func(c chunk) {
			dst = append(dst, c.part(r)...)
			if c.chunk >= tail.chunk {
				tail.data = append(tail.data, c.data...)
			}
		})
		if err == nil && len(dst) != want {
			err = missingPayload(p)
		}
		return err
	})
	if err != nil {
		return nil, err
	}
	last.Lock()
	defer last.Unlock()
	last.chunk, last.spare = tail, last.chunk.data
	return dst, nil
}

func missingPayload(p span) error {
	return fmt.Errorf("a payload in segment %#x is missing", p.segment)
}
