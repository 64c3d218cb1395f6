package store

import (
	"context"
	"slices"
	"sync"

	"github.com/cockroachdb/pebble/v2"

	"github.com/fdengine/fullduplex/jobs/internal/queue"
)

// liveSpan is a span of chunks, with the number and total size of the values in it that are still
// in use.
type liveSpan struct {
	span
	values, bytes uint32
}

// allowance returns the bytes that the span may occupy before the excess counts as waste.
func (p liveSpan) allowance() int64 { return int64(p.bytes) + valueOverhead*int64(p.values) }

// liveSpans returns sorted, disjoint spans (runs of consecutive chunks in one segment) that cover
// exactly the chunks that snapshot c refers to.
func liveSpans(c *queue.Snapshot) []liveSpan {
	var all []liveSpan
	for ref := range c.Refs() {
		all = appendSpan(all, liveSpan{spanOf(ref), 1, ref.Size})
	}
	slices.SortFunc(all, func(a, b liveSpan) int { return a.from().compare(b.from()) })
	var merged []liveSpan
	for _, p := range all {
		merged = appendSpan(merged, p)
	}
	return merged
}

func appendSpan(all []liveSpan, p liveSpan) []liveSpan {
	if n := len(all) - 1; n >= 0 && all[n].segment == p.segment && all[n].first <= p.first && p.first <= all[n].end {
		all[n].end = max(all[n].end, p.end)
		all[n].values = all[n].values + p.values
		all[n].bytes = all[n].bytes + p.bytes
		return all
	}
	return append(all, p)
}

// pins tracks the readers of earlier queue states, whose data must not be deleted. For each reader,
// the ends field holds the first log index that the reader cannot refer to.
type pins struct {
	sync.Mutex
	ends []uint64
}

// Pin implements queue.Storage. Release must be called once.
func (s *Store) Pin() (release func()) {
	p, end := &s.pins, max(s.log.bounds().End, s.SnapshotIndex()+1)
	p.Lock()
	defer p.Unlock()
	p.ends = append(p.ends, end)
	return func() {
		p.Lock()
		defer p.Unlock()
		i := slices.Index(p.ends, end)
		p.ends = slices.Delete(p.ends, i, i+1)
	}
}

// end returns the first log index that no reader can refer to, or 0 if there are no readers.
func (p *pins) end() uint64 {
	p.Lock()
	defer p.Unlock()
	if len(p.ends) == 0 {
		return 0
	}
	return slices.Max(p.ends)
}

// holds counts the Hold calls that began since Reclaim last waited for them.
type holds struct {
	sync.Mutex
	readers *sync.WaitGroup // nil if there were none
}

// Hold is like [Store.Pin], for a short read. Reclaim waits for a hold to be released, whereas it
// skips pinned data. So overlapping reads cannot keep space from being reclaimed. Hold itself never
// waits.
func (s *Store) Hold() (release func()) {
	h := &s.holds
	h.Lock()
	defer h.Unlock()
	if h.readers == nil {
		h.readers = new(sync.WaitGroup)
	}
	h.readers.Add(1)
	return h.readers.Done
}

// wait blocks until the holds that began before the call are released.
func (h *holds) wait() {
	h.Lock()
	earlier := h.readers
	h.readers = nil
	h.Unlock()
	if earlier != nil {
		earlier.Wait()
	}
}

// horizon identifies the snapshot and the log indexes that determine which data Reclaim may delete.
type horizon struct {
	snapshot string
	index    uint64 // the log needs no earlier entry
	pinned   uint64 // if nonzero, readers still need all imported segments and the entries before this index
}

// Reclaim deletes the chunks that neither the snapshot nor the log needs, and frees their disk
// space. The current state is built from those two, so it needs no other chunks. Reclaim keeps
// everything that a pin covers, and does nothing if nothing has changed since the last call.
func (s *Store) Reclaim() error {
	s.snapshot.Lock()
	m := s.manifest.Load()
	live := s.snapshot.live
	previous := s.snapshot.reclaimed
	h := horizon{m.Snapshot.ID, m.Snapshot.Index + 1, s.pins.end()}
	if first := s.log.bounds().First; first != 0 {
		h.index = min(h.index, first)
	}
	due := h != previous && s.snapshot.state == nil && h.pinned < h.index
	if due {
		s.snapshot.reclaimed = h
	}
	s.snapshot.Unlock()
	if !due {
		return nil
	}
	s.holds.wait()
	if h.pinned != 0 {
		return s.sweep(entryBase+h.pinned, entryBase+h.index, live)
	}
	if err := s.sweep(1, s.imports.end(m), live); err != nil {
		return err
	}
	if err := s.sweep(entryBase, entryBase+h.index, live); err != nil || previous != (horizon{}) {
		return err
	}
	return s.compact(address{}, address{entryBase + h.index, 0}) // on the first call, finish any sweep that a crash interrupted
}

// sweep deletes the chunks of the segments [first, end) that are not live.
func (s *Store) sweep(first, end uint64, live []liveSpan) error {
	type run struct{ from, to address }
	var dead []run
	err := s.scan(address{first, 0}.key(), address{end, 0}.key(), func(it *pebble.Iterator) error {
		for ok, inRun := it.First(), false; ok; ok = it.Next() {
			at := addressOf(it)
			for len(live) > 0 && live[0].to().compare(at) <= 0 {
				live = live[1:]
			}
			switch {
			case len(live) > 0 && live[0].from().compare(at) <= 0:
				inRun = false
			case inRun:
				dead[len(dead)-1].to = at.next()
			default:
				dead, inRun = append(dead, run{at, at.next()}), true
			}
		}
		return nil
	})
	if err != nil || len(dead) == 0 {
		return err
	}
	for runs := range slices.Chunk(dead, 10_000) {
		err := s.write(pebble.NoSync, 0, func(b *pebble.Batch) {
			for _, r := range runs {
				_ = b.DeleteRange(r.from.key(), r.to.key(), nil)
			}
		})
		if err != nil {
			return err
		}
	}
	return s.compact(dead[0].from, dead[len(dead)-1].to)
}

// compact compacts a key range to free the space of deleted chunks now. An idle database would keep
// that space.
func (s *Store) compact(from, to address) error {
	return s.use(func(db *pebble.DB) error { return db.Compact(context.Background(), from.key(), to.key(), false) })
}
