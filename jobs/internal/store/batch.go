package store

import (
	"cmp"
	"slices"

	"github.com/cockroachdb/pebble/v2"

	"github.com/fdengine/fullduplex/jobs/internal/queue"
)

// LoadAll is [Store.Load] for many values. It reads them in the order in which they are stored, so
// that each chunk and each block is read once, however the jobs are ordered.
func (s *Store) LoadAll(refs []queue.Ref) ([][]byte, error) {
	total := 0
	for _, r := range refs {
		total += int(r.Size)
	}
	values, buf := make([][]byte, len(refs)), make([]byte, total)
	var stored []int
	for i, r := range refs {
		values[i], buf = buf[:0:r.Size], buf[r.Size:]
		if e, _ := s.log.get(r.Segment - entryBase); e.data != nil {
			values[i] = append(values[i], e.data[r.Offset-entryHeaderSize:][:r.Size]...)
		} else {
			stored = append(stored, i)
		}
	}
	if len(stored) == 0 {
		return values, nil
	}
	slices.SortFunc(stored, func(a, b int) int { return compareRefs(refs[a], refs[b]) })
	err := s.scan(spanOf(refs[stored[0]]).from().key(), headKey, func(it *pebble.Iterator) (err error) {
		var c chunk // the chunk at the iterator's current position
		key := make([]byte, 0, addressSize)
		for _, i := range stored {
			p := spanOf(refs[i])
			for at := p.from(); at != p.to(); at = at.next() {
				if at != c.address {
					if !(at == c.next() && it.Next() || it.SeekGE(at.appendKey(key))) || len(it.Key()) != addressSize || addressOf(it) != at {
						return cmp.Or(it.Error(), missingPayload(p))
					}
					if c.data, err = it.ValueAndErr(); err != nil {
						return err
					}
					c.address = at
				}
				values[i] = append(values[i], c.part(refs[i])...)
			}
			if len(values[i]) != int(refs[i].Size) {
				return missingPayload(p)
			}
		}
		return nil
	})
	if err != nil {
		return nil, err
	}
	return values, nil
}

func compareRefs(a, b queue.Ref) int {
	return cmp.Or(cmp.Compare(a.Segment, b.Segment), cmp.Compare(a.Offset, b.Offset))
}
